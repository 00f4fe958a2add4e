"""Transport: gRPC over HTTP/2 and plain HTTP on one port, with or without TLS.

The transport owns each call. However it ends, the transport releases its buffers and budget, and then drops the
application's callbacks (`detach`), so that no reference cycle is left. An exception that is passed on as a value first
loses its traceback (base/error_values.py). test_api_ended_calls.py checks this for every call and way of ending.

A member that stops cancels its clients' calls, and waits up to 5 s for their tasks, so that waiters leave their locks.
"""
