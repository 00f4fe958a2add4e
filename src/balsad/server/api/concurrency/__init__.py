"""The lock and election gRPC services: server-side versions of the recipes that clients build from keys and leases."""
