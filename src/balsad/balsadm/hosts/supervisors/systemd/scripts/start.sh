# shellcheck shell=sh disable=SC2046,SC2086,SC2154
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

# Runs `test` as $user, with $group and the further $groups. Unlike su, chroot opens no session and needs no shell.
test_as_user() {
    PATH=$PATH:/usr/sbin chroot --userspec="$user:${group:-$(id -g "$user")}" \
        --groups="$(printf '%s,' $(id -G "$user") $groups | sed 's/,$//')" / test "$@"
} 2> /dev/null

# PATH... Prints the first parent that $user cannot enter, or file that it cannot read. Only root can test that.
denied_path() {
    test_as_user -x / || return 0
    for given; do
        for path in "$(readlink -m "$given")" "$given"; do
            denied=''
            if [ -f "$path" ] && ! test_as_user -r "$path"; then denied=$path; fi
            while path=${path%/*} && [ "${path#/}" != "$path" ]; do
                if [ ! -d "$path" ]; then continue; fi
                if test_as_user -x "$path"; then break; fi
                denied=$path
            done
            if [ -n "$denied" ]; then printf '%s\n' "$denied"; return; fi
        done
    done
}
