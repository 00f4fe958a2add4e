"""Authentication and authorization: users, roles, permissions, tokens."""
