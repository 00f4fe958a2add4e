"""Which of several hosts writes to a target."""
