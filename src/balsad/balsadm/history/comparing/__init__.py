"""Compares two copies of the data by all their keys, and selects what a merge adds."""
