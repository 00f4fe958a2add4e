"""The client API: gRPC services, the JSON gateway, the v2 HTTP API, and health and debug endpoints."""
