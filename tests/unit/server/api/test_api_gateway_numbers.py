"""From level 3.6 on, the gateway reads numbers as strictly as etcd does."""

import pytest

from balsad.server.api.gateway.dialects import GatewayV2
from balsad.server.api.gateway.go_scan import GoJsonError
from balsad.server.proto.rpc_pb2 import Compare


def parsed(field):
    body, message = f"{{{field}}}".encode(), Compare()
    GatewayV2().parse(body, (0, len(body)), {}, message)
    return message


@pytest.mark.parametrize(
    "field", ['"lease":"+0"', '"lease":"00"', '"lease":"0_0"', '"lease":"\u0660"', '"target":4294967296']
)
def test_a_number_that_only_python_accepts_is_rejected(field):
    with pytest.raises(GoJsonError, match="invalid value for"):
        parsed(field)


def test_a_very_long_number_is_rejected_only_in_a_known_field():
    with pytest.raises(GoJsonError, match="invalid value for int64 field lease"):
        parsed(f'"lease":{"9" * 5000}')
    assert parsed(f'"unknown":{"9" * 5000}') == Compare()


def test_a_json_number_may_be_quoted():
    assert parsed('"lease":"-10","target":4') == Compare(lease=-10, target=Compare.LEASE)
