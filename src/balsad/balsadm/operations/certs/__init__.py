"""The TLS certificates of a cluster: listing, renewing, issuing and installing them.

    inventory.py   finds the certificate files of all members and clients
    defects.py     what is wrong with a certificate for its role
    keys.py        private keys, used on their own host through openssl
    issuing.py     builds certificates and signing requests; finds the CA key
    handshake.py   verifies a certificate with a real TLS connection
    planning.py    decides what `certs renew` and `certs install` do
    renewal.py     the steps that replace certificates, restart members and verify the result
    client_certificate.py   `certs issue`: a new key and certificate for an application

Private keys never leave their host. A certificate is built here, and only its signature is computed where the key is.
"""
