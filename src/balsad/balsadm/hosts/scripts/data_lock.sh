# shellcheck shell=sh disable=SC2154,SC3013
# The lock of the data in $data.

db="$data/member/snap/db"
# Whether a process has the db open. Sets $opener to its ID, and $open to its descriptor.
# Unlike is_open, it cannot take the lock away from a starting member.
has_opened() {
    for open in /proc/[0-9]*/fd/*; do
        if [ "$open" -ef "$db" ]; then
            opener=${open#/proc/}
            opener=${opener%%/*}
            return 0
        fi
    done
    return 1
}
# Whether a member runs on the db: it locks the file as long as it runs.
is_open() {
    if [ ! -r "$db" ]; then return 1; fi
    if command -v flock > /dev/null; then ! flock -n "$db" true; else has_opened; fi
}
