"""The end of a file's data is found behind holes and written zeros."""

import os

import pytest

from balsad.base.trailing_zeros import size_without_zeros

SIZE = 1 << 20


@pytest.mark.parametrize("written_zeros", [0, SIZE // 2, SIZE])
@pytest.mark.parametrize("offsets", [(), (0,), (4095,), (0, 700_000), (5, SIZE - 1)])
def test_the_size_includes_the_last_byte_that_is_not_zero(tmp_path, offsets, written_zeros):
    with open(tmp_path / "file", "w+b", buffering=0) as file:
        file.write(bytes(written_zeros))
        file.truncate(SIZE)
        for offset in offsets:
            os.pwrite(file.fileno(), b"x", offset)

        assert size_without_zeros(file.fileno()) == max(offsets, default=-1) + 1
