"""Puts new data in place on a host, and moves old data aside. Nothing is deleted, and every step can be repeated.

The script of `--print` contains the same shell functions. All Python functions raise Problem, OSError.
"""

from __future__ import annotations

import os
import shlex
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.host import MemberHost

IS_OPEN: Final = """
db="$data/member/snap/db"
# Whether a process has the db open: a member locks it as long as it runs.
is_open() {
    if [ ! -r "$db" ]; then return 1; fi
    if command -v flock > /dev/null; then ! flock -n "$db" true; return; fi
    for open in /proc/[0-9]*/fd/*; do
        if [ "$open" -ef "$db" ]; then return 0; fi
    done
    return 1
}
"""
CHANGED: Final = "the data has changed since it was checked"
# Every write changes the last segment of the log, and every commit of the db one of its first two pages.
_FINGERPRINT: Final = """
fingerprint() {
    # Debian's BusyBox has no cksum.
    sum=$(command -v cksum || command -v md5sum) || { echo "neither cksum nor md5sum is installed" >&2; exit 1; }
    last=
    for last in "${wal:-$data/member/wal}"/*.wal; do :; done
    if [ -f "$last" ] || [ -f "$db" ]; then
        echo "${last##*/} $("$sum" 2> /dev/null < "$last") $(head -c 131072 "$db" 2> /dev/null | "$sum")"
    fi
}
"""
_REQUIRE_UNCHANGED: Final = f"""
require_unchanged() {{
    if is_open || [ "$(fingerprint)" != "$expected" ]; then echo "{CHANGED}" >&2; exit 1; fi
}}
"""
FUNCTIONS: Final = """
require_unchanged() { :; }

# A link keeps data on another disk. It stays, and its target is replaced.
followed() {
    if [ -L "$1" ] && target=$(readlink -f "$1") && { [ -e "$target" ] || [ -e "$target.$stamp" ]; }; then
        printf '%s\\n' "$target"
    else
        printf '%s\\n' "$1"
    fi
}
member=$(followed "$data/member")
new="$member.new"
aside="$member.$stamp"
if [ -n "${side:-}" ]; then new="$side/member.new" aside="$side/member.$stamp"; fi
# A log in its usual place moves with the data.
if [ "$wal" = "$data/member/wal" ]; then wal=''; fi
wal=$(followed "$wal")

# Prints the mount points, which cannot be renamed, and the link targets that also hold other directories.
unmovable() {
    for path in "$member" "$member/snap" "${wal:-$member/wal}"; do
        if [ ! -d "$path" ]; then continue; fi
        target=$(readlink -f "$path")
        if cut -d ' ' -f 2 /proc/mounts | sed 's/[\\]040/ /g' | grep -qxF -- "$target"; then printf '%s\\n' "$target"
        elif [ -L "$path" ] && ls -d "$target"/*/ > /dev/null 2>&1; then printf '%s\\n' "$target"; fi
    done
}
require_movable() {
    if [ -n "$(unmovable)" ]; then
        echo "cannot move $(unmovable) aside: it is a mount point, or holds other directories" >&2; exit 1
    fi
}

move_aside() {
    if [ -L "$data/member" ] && [ "$member" != "$data/member" ]; then ln -sfn "$aside" "$data/member.$stamp"; fi
    if [ -e "$member" ] || [ -L "$member" ]; then mv "$member" "$aside"; fi
    if [ ! -e "$aside" ]; then rm -f "$aside"; mkdir "$aside"; fi
}

# Rename a directory, moving an existing one aside. One may already have been moved aside if this script was
# interrupted, and an etcd that was started meanwhile made data of its own.
place() {
    if [ ! -e "$1" ]; then return; fi
    if [ -e "$2.$stamp" ]; then old=$2.started.$stamp; else old=$2.$stamp; fi
    if [ -e "$2" ]; then mv "$2" "$old"; fi
    mv "$1" "$2"
}

# For `snap` and `wal`: if the old one is a link, the new one is written beside its target and gets the same link.
stage_linked() {
    if [ ! -L "$member/$1" ] || [ ! -d "$member/$1" ] || [ ! -d "$new/$1" ]; then return; fi
    target=$(readlink -f "$member/$1")
    case $target in "$(readlink -f "$member")"/*) return ;; esac
    rm -rf "$target.new"
    mv "$new/$1" "$target.new"
    cp -a "$member/$1" "$new/$1"
}
place_linked() {
    if [ ! -L "$new/$1" ]; then return; fi
    target=$(readlink -f "$new/$1")
    place "$target.new" "$target"
    ln -sfn "$target.$stamp" "$aside/$1"
}

place_data() {
    # An earlier run may still be at work here, whose connection broke.
    if command -v flock > /dev/null; then
        exec 9> .lock
        left=600
        until flock -n 9; do
            left=$((left - 1))
            if [ "$left" = 0 ]; then echo "another run of this script is still in progress" >&2; exit 1; fi
            sleep 1
        done
    fi
    if [ ! -e "$aside" ] || [ -e "$new" ]; then
        if is_open; then echo "etcd is running on $data; stop it first" >&2; exit 1; fi
    fi
    # Whatever needs disk space is written before anything is moved.
    if [ ! -e "$aside" ]; then
        require_movable
        mkdir -m 700 -p "$data"
        rm -rf "$new"
        mkdir -m 700 "$new"
        tar -xzf "$archive" -C "$new"
        # The data dir may be a link, or root's with rights for etcd's group.
        owner=$(stat -L -c %u:%g "$data")
        if [ "${owner%:*}" = 0 ] && [ -e "$data/member/snap" ]; then owner=$(stat -L -c %u:%g "$data/member/snap"); fi
        # A data dir that was lost is recreated, and the disk below may be new, too.
        if [ "${owner%:*}" = 0 ] && [ -n "$user" ]; then
            case "$user" in *:*) owner=$user ;; *) owner=$(id -u "$user"):$(id -g "$user") ;; esac
            chown "$owner" "$data"
        fi
        if [ -z "${runs_as_member:-}" ]; then chown -R "$owner" "$new"; fi
        if command -v chcon > /dev/null; then chcon -R --reference="$data" "$new" 2> /dev/null || true; fi
        stage_linked snap
        if [ -z "$wal" ]; then stage_linked wal; fi
    fi
    if [ -n "$wal" ] && [ -e "$new/wal" ]; then
        rm -rf "$wal.new"
        cp -a "$new/wal" "$wal.new"
        rm -r "$new/wal"
    fi
    sync
    if [ ! -e "$aside" ]; then
        if is_open; then echo "etcd was started on $data meanwhile" >&2; exit 1; fi
        require_unchanged
        move_aside
    fi
    place_linked snap
    place_linked wal
    if [ -n "$wal" ]; then place "$wal.new" "$wal"; fi
    place "$new" "$member"
    exec 9>&-
}

retire_data() {
    # A file replaces the member directory, so that an etcd started here cannot serve the old data.
    if [ ! -e "$aside" ] && [ -e "$data/member" ]; then require_unchanged; move_aside; fi
    if [ ! -e "$data/member" ]; then
        echo "$name is in no cluster now. Its data is in $aside. To add it: balsadm recover member" > "$data/member"
    fi
    if [ -d "$wal" ] && [ ! -e "$wal.$stamp" ]; then mv "$wal" "$wal.$stamp"; fi
}
"""
# The directory is beside the data, where there is disk space. A connection that breaks ends the input too.
_RECEIVE: Final = """work="${{side:-$data}}/repair.$stamp" archive=data.$$.tar.gz
mkdir -m 700 -p "$data" "$work"
cd "$work"
rm -f data.*.tar.gz
(umask 077; cat > "$archive")
test "$(wc -c < "$archive")" -eq {size}
place_data
cd /
rm -rf "$work"
"""


def variables(host: MemberHost, **more: str) -> str:
    """The shell variables that describe a member."""
    values = {
        "name": host.name,
        "data": host.data_dir,
        "side": host.side_dir,
        "wal": host.wal_dir,
        "unit": host.service,
        "manifest": host.manifest,
        "user": host.user,
        "dependents": " ".join(host.dependents),
    }
    return "\n".join(f"{name}={shlex.quote(value)}" for name, value in (values | more).items())


def require_movable(host: MemberHost) -> None:
    if paths := host.machine.run(_script(host, "", "unmovable")).splitlines():
        raise Problem("data-unmovable", code=REFUSED, member=host.name, host=host.place, path=paths[0])


def fingerprint(host: MemberHost) -> str:
    """A text that changes with every write to the member's files; empty if it has none."""
    return host.machine.run(_script(host, "", "fingerprint"))


def place(host: MemberHost, archive: str, stamp: str, expected: str | None = None) -> None:
    """Fails with CHANGED, and moves nothing, unless the old data has the `expected` fingerprint."""
    host.machine.run(_script(host, stamp, _RECEIVE.format(size=os.path.getsize(archive)), expected), send=archive)


def is_placed(host: MemberHost, stamp: str) -> bool:
    """Whether the old data has been moved aside, and any new data is in its place."""
    return bool(host.machine.run(_script(host, stamp, 'if [ -e "$aside" ] && [ ! -e "$new" ]; then echo yes; fi')))


def is_moved_aside(host: MemberHost, stamp: str) -> bool:
    return bool(host.machine.run(_script(host, stamp, 'if [ -e "$aside" ]; then echo yes; fi')))


def retire(host: MemberHost, stamp: str, expected: str | None = None) -> None:
    host.machine.run(_script(host, stamp, 'mkdir -m 700 -p "$data"; retire_data', expected))


def _script(host: MemberHost, stamp: str, command: str, expected: str | None = None) -> str:
    assert host.data_dir
    values = variables(host, stamp=stamp, expected=expected or "")
    check = "" if expected is None else _REQUIRE_UNCHANGED
    return "\n".join(["set -eu", values, IS_OPEN, _FINGERPRINT, FUNCTIONS, check, command])
