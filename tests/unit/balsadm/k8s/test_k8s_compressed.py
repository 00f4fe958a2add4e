"""Values that an API server compresses: 1.38 and later, with --storage-compression-config."""

from __future__ import annotations

import base64
import json
import zlib

import pytest

from balsad.balsadm.k8s.compressed import UnreadableValueError, compress, decompress
from balsad.balsadm.k8s.finalizers import finalizers_of, without_finalizers
from balsad.balsadm.k8s.stored import read_stored
from balsad.balsadm.k8s.values import decode, decode_metadata
from balsad.base.checksum import crc32c
from tests.kit.samples import KUBERNETES_OBJECTS

OBJECTS = {sample["kind"]: base64.b64decode(sample["value"]) for sample in json.loads(KUBERNETES_OBJECTS.read_text())}
BY_KUBERNETES = base64.b64decode(
    "AGs4cwFgEmItjwM8j7GK20AQhleOY683JgmbKqqEMCkMMpISYUelAylcpHCcENyNpLEtLK3E7soJGL1AcOkQAunuUe4p7i0OrrnykH1nmOL//5n5"
    "htlOFGGvWGvn8d4XyFGVECO/a7Frg3U3IKOikpyYxCbDQbBy4wkEvjNOPHQ+xMF75+NqDI7ruq57rsAnk+dTSq/+/rnpvCYzSg//Tmr5kj2DsuTd"
    "DIRGKZY91tYpSm4Ev40frB9BpiBxNCqteOdbmYBGs7XzbErvjyeCTz+nmCXquxe+Y4O9vQpz1JCABjtsXAYRZqrRIzvc13VdTwnvM7atIpQCNSrz"
    "v8FeLFDmqQCdijU/GOzt5elPhdAo9BxzSEXTbS9khTalt8fT/eGbr0WOc1RFJWNU5zl/1oSWfEotkI17RITWzzRZo1Yj/AV5meEoLnJrA8ryLitW"
    "KpQGEaMyiU0eAgAA//8="
)
"""The Namespace of objects.json, as k8s.io/apiserver 0.38.0 compresses it."""
STORED_HEAD = base64.b64decode("AGs4cwCL11bDazhz")
"""The same as it begins when that does not make it smaller: unchanged, behind a header."""


def test_what_the_api_server_compressed_is_read() -> None:
    assert decompress(BY_KUBERNETES) == OBJECTS["Namespace"]
    assert decompress(STORED_HEAD + OBJECTS["Namespace"][3:]) == OBJECTS["Namespace"]


@pytest.mark.parametrize("kind", OBJECTS)
def test_an_object_is_the_same_compressed_or_not(kind: str) -> None:
    value, small = OBJECTS[kind], compress(OBJECTS[kind])

    assert small != value
    assert read_stored(small) == read_stored(value)
    assert decode(small) == decode(value)
    assert decode_metadata(small) == decode_metadata(value)
    assert finalizers_of(small) == finalizers_of(value)
    assert decompress(without_finalizers(small)) == without_finalizers(value)
    if not finalizers_of(value):
        assert without_finalizers(small) == small


@pytest.mark.parametrize("plain", [b"", b"a", bytes(range(256)), b"\0k8s", bytes(2_000_000)])
def test_compressed_values_round_trip(plain: bytes) -> None:
    assert decompress(compress(plain)) == plain


def framed(algorithm: int, body: bytes) -> bytes:
    """Any body behind a header with the right checksum."""
    start = b"\0k8s" + bytes([algorithm])
    return start + crc32c(start + body).to_bytes(4, "little") + body


def deflated(plain: bytes) -> bytes:
    stream = zlib.compressobj(wbits=-15)
    return stream.compress(plain) + stream.flush()


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        (framed(2, b"a"), "algorithm 2"),
        (framed(1, b""), "broken"),
        (framed(1, b"\x03"), "size"),
        (framed(1, b"\x03" + b"\xff"), "broken"),
        (framed(1, b"\x03" + deflated(b"abcd")), "size"),
        (framed(1, b"\x05" + deflated(b"abcd")), "size"),
        (framed(1, b"\x04" + deflated(b"abcd") + b"x"), "size"),
        (framed(1, b"\x80\x80\x80\x20" + deflated(bytes(64 << 20))), "size"),
        (b"\0k8s", "checksum"),
    ],
)
def test_a_wrong_frame_is_refused_with_the_reason(value: bytes, reason: str) -> None:
    with pytest.raises(UnreadableValueError, match=reason):
        read_stored(value)


@pytest.mark.parametrize("at", [3, 4, 6, 20, -1])
def test_a_damaged_value_is_reported(at: int) -> None:
    damaged = bytearray(BY_KUBERNETES)
    damaged[at] ^= 1

    with pytest.raises(UnreadableValueError):
        read_stored(bytes(damaged))
    with pytest.raises(UnreadableValueError):
        read_stored(BY_KUBERNETES[: at % len(BY_KUBERNETES)])
