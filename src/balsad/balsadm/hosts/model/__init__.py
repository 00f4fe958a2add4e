"""Plain values that describe a member's installation. Nothing here contacts a host."""
