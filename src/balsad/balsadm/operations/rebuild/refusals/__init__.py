"""The situations in which a rebuild would do harm. Each module refuses one, before anything is changed."""
