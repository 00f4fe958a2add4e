"""Servers of a test on the loopback interface of another network namespace: a host's or a pod's."""

import ctypes
import os
from concurrent.futures import ThreadPoolExecutor

_CLONE_NEWNET = 0x40000000


def in_network(path, function):
    """Call a function in the network namespace of this file. Its sockets and threads stay in that namespace."""

    def call():
        with open(path, "rb") as namespace:
            if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), _CLONE_NEWNET):
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), path)
        return function()

    with ThreadPoolExecutor(1) as pool:
        return pool.submit(call).result()


def serve_s3(path, port):
    """Serve moto's buckets, which all its servers in one process share, until the process ends."""
    from moto.server import ThreadedMotoServer

    in_network(path, lambda: ThreadedMotoServer(ip_address="127.0.0.1", port=port, verbose=False).start())
