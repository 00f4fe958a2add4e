# shellcheck shell=sh disable=SC2154
# The functions with which a probe prints its sections. The caller sets $boundary.

begin_probe() { exec 2> /dev/null; echo begin; }
section() { printf '\n%s %s %s\n' "$boundary" "$1" "${2:-}"; }
is_denied() {
    nearest=$1
    while [ ! -e "$nearest" ]; do
        case $nearest in ?*/*) nearest=${nearest%/*} ;; *) return 1 ;; esac
    done
    if [ -d "$nearest" ]; then [ ! -x "$nearest" ]; else [ ! -r "$nearest" ]; fi
}
show() {
    for shown; do
        if is_denied "$shown"; then section denied "$shown"
        elif [ -f "$shown" ]; then section file "$shown"; cat "$shown"
        else section missing "$shown"; fi
    done
}
