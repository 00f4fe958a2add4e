"""Executes the plan of a rebuild, and resumes it. Start at operation.py."""
