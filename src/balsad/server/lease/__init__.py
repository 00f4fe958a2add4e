"""Leases: keys that are deleted unless a client keeps their lease alive."""
