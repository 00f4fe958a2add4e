"""Proxies in front of a cluster: for gRPC, many clients on few connections and watches; for HTTP, v2 clients.

serve        startup and shutdown of `etcd grpc-proxy`; `services` lists its methods
kv           ranges (cached in `range_cache`), puts, deletes and txns
watch        client watches; `broadcasts` coalesces them into shared upstream watches
leasing      keys that the proxy leases and serves locally
v2_serve     `etcd --proxy on`
"""
