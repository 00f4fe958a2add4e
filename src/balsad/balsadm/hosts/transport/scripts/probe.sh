# shellcheck shell=sh disable=SC2154
# The functions with which a probe prints its sections. The caller sets $nonce, which begins each heading.

begin_probe() { exec 2> /dev/null; echo "$nonce"; }
section() { printf '\n%s %s %s\n' "$nonce" "$1" "${2:-}"; }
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
# BYTES PATH. Any user's process can name the path. Files in /proc have the size 0, and some never end a read.
show_start() {
    if is_denied "$2"; then section denied "$2"
    elif [ -f "$2" ]; then section file-start "$2"; if [ -s "$2" ]; then head -c "$1" "$2"; fi
    else section missing "$2"; fi
}
