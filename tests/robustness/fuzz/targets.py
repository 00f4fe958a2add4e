"""The registry of all fuzz targets."""

from __future__ import annotations

from typing import Final

from tests.robustness.fuzz.codec_targets import CODECS
from tests.robustness.fuzz.contents_targets import CONTENTS
from tests.robustness.fuzz.file_targets import FILES
from tests.robustness.fuzz.json_targets import JSON
from tests.robustness.fuzz.member_targets import MEMBER
from tests.robustness.fuzz.peer_targets import PEER
from tests.robustness.fuzz.wire_targets import WIRE

TARGETS: Final = (*CODECS, *WIRE, *FILES, *JSON, *MEMBER, *PEER, *CONTENTS)
