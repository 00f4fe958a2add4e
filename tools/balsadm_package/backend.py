"""The build backend of `pip install ./tools/balsadm_package`. It builds the wheel from the surrounding checkout."""

import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def build_wheel(wheel_directory: str, config_settings: object = None, metadata_directory: object = None) -> str:
    sys.path[:0] = [str(ROOT), str(ROOT / "src")]
    from tools.release import balsadm_wheel, source

    (wheel,) = balsadm_wheel.build(source.read(), Path(wheel_directory))
    return wheel.name


def build_sdist(sdist_directory: str, config_settings: object = None) -> str:
    raise SystemExit("balsadm has no sdist of its own: build it from a checkout of balsad")
