"""The differential test of the apply path: random requests through every member of one cluster, then a comparison."""
