"""Makes the plan of a rebuild. It changes no member's data. Start at planner.py."""
