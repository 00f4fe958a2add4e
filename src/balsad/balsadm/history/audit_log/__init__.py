"""Searches the audit logs of members."""
