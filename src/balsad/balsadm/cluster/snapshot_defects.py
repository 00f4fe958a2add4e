"""Releases of etcd whose authentication breaks when a member gets its data as a snapshot from the leader.

    release                       after the snapshot, and until it is restarted, the member
    before 3.4.19; 3.5.0-3.5.4    rejects every token, also one that it has just issued
    3.4.20, 3.4.21, 3.5.5         drops the writes of all users but root, and so gets other keys than its peers

Source: etcd issues 13205 and 14648.
"""

from __future__ import annotations

import re


def rejects_tokens(version: str) -> bool:
    return bool(re.match(r"3\.([0-3]\.\d+|4\.(\d|1[0-8])|5\.[0-4])\b", version))


def drops_writes(version: str) -> bool:
    return bool(re.match(r"3\.(4\.2[01]|5\.5)\b", version))
