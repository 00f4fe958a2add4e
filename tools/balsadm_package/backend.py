"""The build backend of `pip install ./tools/balsadm_package`. It builds the wheel from the surrounding checkout.

Python 3.6 must be able to import this file, in order to say that it is too old.
"""

import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def require_python() -> None:
    if sys.version_info < (3, 11):  # noqa: UP036
        raise SystemExit(
            f"balsadm needs Python 3.11 or later, and this is Python {sys.version_info[0]}.{sys.version_info[1]}.\n"
            "This command, in a checkout, finds or installs a later one and leaves the present one as it is:\n"
            "    sudo sh tools/balsadm_package/install"
        )


def build_wheel(wheel_directory: str, config_settings: object = None, metadata_directory: object = None) -> str:
    require_python()
    sys.path[:0] = [str(ROOT), str(ROOT / "src")]
    from tools.release import balsadm_wheel, source

    (wheel,) = balsadm_wheel.build(source.read(), Path(wheel_directory))
    return wheel.name


def build_sdist(sdist_directory: str, config_settings: object = None) -> str:
    raise SystemExit("balsadm has no sdist of its own: build it from a checkout of balsad")
