"""Combines a stopped member's db file with its write-ahead log, and checks one against the other. salvage.py is for
damaged files, and intact_data.py for a quick rebuild.
"""
