"""Turns the name of a backup, a file, a data directory or a time into a checked db file or a `State`."""
