# shellcheck shell=sh disable=SC2154,SC3013
# The subcommands.

# A probe for the lock could take it away from the starting member.
has_opened() {
    for open in /proc/[0-9]*/fd/*; do
        if [ "$open" -ef "$db" ]; then return 0; fi
    done
    return 1
}

case "${1:-}" in
stop)
    require_movable
    require_placeable
    stop_etcd
    echo "$name has stopped"
    ;;
start)
    place_data
    start_etcd
    if [ -e "$db" ] && ! wait_for has_opened "$wait_s"; then
        echo "no etcd has opened $db within $wait_s s; check its log, and that $data is its data directory" >&2
        exit 1
    fi
    echo "$name is starting; its old data is in $aside"
    ;;
retire)
    retire_data
    ;;
*)
    echo "usage: sh $0 stop | start" >&2
    exit 2
    ;;
esac
