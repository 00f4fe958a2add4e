"""Reads the commands that the manual shows."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"


def shell_blocks(page):
    return re.findall(r"```(?:console|sh)\n(.*?)```", (DOCS / page).read_text(), re.DOTALL)


def yaml_blocks(page):
    return re.findall(r"```yaml\n(.*?)```", (DOCS / page).read_text(), re.DOTALL)


def commands(page):
    """The balsadm commands of a page, without prompts and comments."""
    lines = "".join(shell_blocks(page)).replace("\\\n", "").splitlines()
    matches = (re.match(r"(?:\$ )?(balsadm .*?)(?: +[#|>].*)?$", line) for line in lines)
    return [match[1] for match in matches if match]
