# shellcheck shell=sh disable=SC2154,SC3013
# The lock of the data in $data.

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
