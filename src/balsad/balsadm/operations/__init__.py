"""Everything that changes a cluster. `engine` runs the operations; the other packages hold plans and steps."""
