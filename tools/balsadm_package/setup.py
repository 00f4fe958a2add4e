"""Only a pip that is too old for pyproject.toml runs this file, such as that of Python 3.6."""

from backend import require_python

require_python()
raise SystemExit("This pip is too old to install balsadm. Run: python3 -m pip install --upgrade pip")
