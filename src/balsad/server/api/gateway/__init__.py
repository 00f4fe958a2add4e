"""The JSON gateway: gRPC methods as HTTP POSTs below /v3/."""
