"""Finds out who the members are, and which other servers use their addresses."""
