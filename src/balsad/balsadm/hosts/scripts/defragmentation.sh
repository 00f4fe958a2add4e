# shellcheck shell=sh disable=SC2154,SC3013
# The temporary files of a defragmentation in $data. Needs persist.sh and data_lock.sh.

# etcd locks its copy, which also shows in another container. A server that does not is found by its open files.
is_abandoned() {
    db=$1
    if [ ! -f "$db" ] || is_open; then return 1; fi
    for open in /proc/[0-9]*/fd/*; do
        if [ "$open" -ef "$db" ]; then return 1; fi
    done
}

abandoned_kib() {
    for copy in "$data"/member/snap/db.tmp*; do
        if is_abandoned "$copy"; then du -k "$copy" | cut -f 1; fi
    done
}

remove_abandoned() {
    for copy in "$data"/member/snap/db.tmp*; do
        if is_abandoned "$copy"; then remove_durably -f "$copy" && printf '%s\n' "$copy" || return 1; fi
    done
}
