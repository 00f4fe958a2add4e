"""Compares the new cluster with its source, and reports it."""
