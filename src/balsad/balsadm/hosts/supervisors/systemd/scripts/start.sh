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

# Runs `test` as $user, with $group and the further $groups. Unlike su, chroot opens no session.
# The shell's own `test` asks the kernel. That of uutils only reads the mode, and ignores further groups and ACLs.
test_as_user() {
    PATH=$PATH:/usr/sbin chroot --userspec="$user:${group:-$(id -g "$user")}" \
        --groups="$(printf '%s,' $(id -G "$user") $groups | sed 's/,$//')" / sh -c 'test "$@"' sh "$@"
} 2> /dev/null

# TEST PATH. Tests the file itself, through a descriptor, so that a closed directory above it hides no second fault.
is_open_to_user() { test_as_user "$1" /proc/self/fd/0 < "$2"; }

# PATH... Prints each parent that $user cannot enter, and each file that it cannot read. Only root can test that.
denied_paths() {
    is_open_to_user -x / || return 0
    for given; do
        real=$(readlink -m "$given")
        if [ -f "$real" ] && ! is_open_to_user -r "$real"; then
            case $(stat -c %A "$real") in -r*) printf 'owner %s\n' "$real" ;; *) printf 'mode %s\n' "$real" ;; esac
        fi
        for path in "$real" "$given"; do
            while path=${path%/*} && [ "${path#/}" != "$path" ]; do
                if [ -d "$path" ] && [ ! -L "$path" ]; then printf 'parent %s\n' "$path"; fi
            done
        done
    done | sort -u | while read -r kind path; do
        if [ "$kind" != parent ]; then
            printf '%s %s\n' "$kind" "$path"
        elif ! is_open_to_user -x "$path"; then
            printf 'directory %s\n' "$path"
        fi
    done
}

# shellcheck disable=SC2010 # `test` cannot tell a missing path from one behind a closed directory
is_missing() { LC_ALL=C ls -dL -- "$1" 2>&1 | grep -q 'No such file'; }

# These print why systemd could not use a path, and the path that is at fault.
directory_fault() {
    if [ "$1" != '~' ] && is_missing "$1"; then printf 'no-directory %s\n' "$1"; else printf 'not-entered %s\n' "$1"; fi
}
program_fault() {
    program=$(command -v "$1") || program=$1
    interpreter=$(head -c 256 "$program" 2> /dev/null | LC_ALL=C sed -n '1s/^#! *\(\/[^ 	]*\).*/\1/p')
    if is_missing "$program"; then
        printf 'no-program %s\n' "$program"
    elif [ -e "$program" ] && [ ! -x "$program" ]; then
        printf 'not-executable %s\n' "$program"
    elif [ -n "$interpreter" ] && is_missing "$interpreter"; then
        printf 'no-interpreter %s\n' "$(printf %s "$interpreter" | sed "s/$(printf '\r')/^M/")"
    else
        printf 'not-run %s\n' "$program"
    fi
}
