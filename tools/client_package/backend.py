"""The build backend of `pip install ./tools/client_package`. It builds the wheel from the surrounding checkout."""

import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def build_wheel(wheel_directory: str, config_settings: object = None, metadata_directory: object = None) -> str:
    if sys.version_info < (3, 11):  # noqa: UP036
        raise SystemExit(f"balsad-client needs Python 3.11 or later, and this is Python {sys.version.split()[0]}.")
    sys.path.insert(0, str(ROOT))
    from tools.release import client, source

    (wheel,) = client.build(source.read(), Path(wheel_directory))
    return wheel.name


def build_sdist(sdist_directory: str, config_settings: object = None) -> str:
    raise SystemExit("balsad-client has no sdist of its own: build it from a checkout of balsad")
