"""Reads db files, and writes the data on which new members start. Rebuilds and replacements share it."""
