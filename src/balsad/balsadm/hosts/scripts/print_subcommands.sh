# shellcheck shell=sh disable=SC2034,SC2154
# The subcommands.

case "${1:-}" in
stop)
    require_movable
    require_placeable
    # etcd closes its db up to a second before it exits, and a start command may do nothing until then.
    locker=''
    if has_opened && grep -qs '^lock:' "/proc/$opener/fdinfo/${open##*/}"; then locker=$opener; fi
    stop_etcd
    pid=$locker
    await_exit 'stop it manually'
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
