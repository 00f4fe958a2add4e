"""The functions of `guard`, `audit` and `ui`."""
