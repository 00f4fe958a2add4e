# shellcheck shell=sh disable=SC2086
# Tests the directives that would keep systemd from starting a unit.

probe_unit() {
    section report; systemctl show -- "$1"
    section files; systemctl cat -- "$1"
}

# NUMBER TEST...
require() {
    number=$1; shift
    "$@" || section failed "$number"
}

exists() { is_denied "$1" || [ -e "$1" ]; }
has_match() { (IFS=; set -- $1; exists "$1"); }
is_program() { is_denied "$1" || [ -x "$1" ]; }
is_loadable() { ! systemctl show -p LoadState -- "$1" | grep -q -e =masked -e =not-found; }
is_known() { getent "$1" "$2" > /dev/null; [ $? != 2 ]; }
# `systemd-analyze condition` needs systemd 243. Earlier versions print no verdict.
holds() { [ "$(id -u)" != 0 ] || ! systemd-analyze condition "$@" 2>&1 | grep -q -E '^(Conditions|Asserts) failed'; }
