"""TLS for the server. Client contexts and chain verification are in `balsad.base.tls`.

server            listener contexts; `renewal` reloads certificates for the next handshake
peer              peer TLS, where one certificate is used as both server and client
listeners         TLS settings of a member's client URLs, from its flags
self_signed       certificates for --auto-tls and --peer-auto-tls
suites            versions and cipher suites; `limits` warns about those that OpenSSL lacks
revocation        certificate revocation lists
expiry            certificate expiry times for metrics
handshake_errors  Go's messages for failed handshakes
"""
