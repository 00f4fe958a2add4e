"""Replaces suggested commands that would be refused for members in pods."""

from __future__ import annotations

import re

from balsad.balsadm.texts import Texts


def advice_for_pods(command: str, texts: Texts) -> str:
    """A shell comment that says where to make the change; empty if the command also works for pods."""
    if not command.startswith("balsadm "):
        return ""
    if re.search(r" certs (renew|install)\b", command):
        return texts("pods.advice.certificates")
    if settings := re.findall(r" --set[ =](\S+)", command.partition(" && ")[0]):
        return texts("pods.advice.settings", flags=" ".join(f"--{setting}" for setting in settings))
    if " member add " in command:
        return texts("pods.advice.replicas")
    if " upgrade --to" in command:
        return texts("pods.advice.image")
    return ""
