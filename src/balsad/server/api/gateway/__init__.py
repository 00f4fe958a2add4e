"""The JSON gateway: gRPC methods as HTTP POSTs below /v3/."""

from balsad.server.api.gateway.handlers import Gateway

__all__ = ["Gateway"]
