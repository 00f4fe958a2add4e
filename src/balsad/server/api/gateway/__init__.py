"""The JSON gateway: gRPC methods as HTTP POSTs below /v3/."""

from balsad.server.api.gateway.handlers import Gateway, takes_open_body

__all__ = ["Gateway", "takes_open_body"]
