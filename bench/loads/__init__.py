"""Load generators, and their requests and data."""
