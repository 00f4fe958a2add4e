"""Health, version, metrics and debug endpoints over plain HTTP."""
