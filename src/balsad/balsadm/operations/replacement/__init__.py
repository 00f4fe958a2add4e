"""`recover member`: replaces the data of one member while the others serve. Start at planner.py."""
