"""The small repairs, which replace no data. The others are in `rebuild`, `replacement` and `space`."""
