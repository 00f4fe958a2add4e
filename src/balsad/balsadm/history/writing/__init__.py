"""Writes old keys to a running cluster: which may go back in time, and the guarded transactions."""
