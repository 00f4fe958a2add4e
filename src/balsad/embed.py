"""A member inside this process, without a port: `async with open_member(data_dir) as client`."""

from balsad.server.embed import open_member

__all__ = ["open_member"]
