"""A running cluster, seen through its API: the connection, the members and their health."""
