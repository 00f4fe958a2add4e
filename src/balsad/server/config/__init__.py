"""Configuration of a member: flags, environment and file, read and checked once."""
