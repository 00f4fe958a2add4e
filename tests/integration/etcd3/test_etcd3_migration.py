"""`balsad.etcd3` in place of python-etcd3, and `balsad.testing` beside it."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from balsad import etcd3
from balsad.testing import Member

pytestmark = pytest.mark.slow


def run(code: str, **variables: str) -> None:
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, env={**os.environ, **variables})
    assert done.returncode == 0, done.stderr


def test_submodules_of_the_alias_are_loaded_once() -> None:
    run("""
import sys
import balsad.etcd3.events
sys.modules["etcd3"] = balsad.etcd3
original = balsad.etcd3.events.PutEvent
from etcd3.events import PutEvent
from etcd3.client import Etcd3Client
import etcd3
assert PutEvent is original and Etcd3Client is etcd3.Etcd3Client and callable(etcd3.client)
""")


def test_grpc_options_are_applied_or_reported() -> None:
    options = [("grpc.max_send_message_length", 100), ("grpc.lb_policy_name", "pick_first")]
    with Member() as member:
        with pytest.warns(UserWarning, match=r"grpc_options: grpc\.lb_policy_name$"):
            client = etcd3.client(port=member.port, grpc_options=options)
        with client, pytest.raises(etcd3.exceptions.RpcError, match="larger than max"):
            client.put("a", "x" * 200)


@pytest.mark.parametrize("implementation", ["upb", "python"])
def test_the_servers_messages_stay_out_of_protobufs_default_pool(implementation: str) -> None:
    code = """
from google.protobuf import descriptor_pb2, descriptor_pool
file = descriptor_pb2.FileDescriptorProto(name="kv.proto", package="mvccpb", syntax="proto3")
file.message_type.add(name="KeyValue")
descriptor_pool.Default().AddSerializedFile(file.SerializeToString())
from balsad.server.proto import rpc_pb2
assert rpc_pb2.RangeResponse.FromString(b"\\x12\\x03\\x0a\\x01a").kvs[0].key == b"a"
"""
    run(code, PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION=implementation)
