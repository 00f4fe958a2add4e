"""The audit log of a member: each call with its time, user, request and result."""
