# shellcheck shell=sh disable=SC2010,SC2012,SC3013
# What a running member has open.

probe_sockets() {
    section fd; ls -ln "/proc/$1/fd"
    section tcp; grep -h ' 0A ' "/proc/$1/net/tcp" "/proc/$1/net/tcp6"
}

# PID WAL. Whether the process has segments open, and none is in the directory, as after a restore without a stop.
is_log_replaced() {
    is_replaced=false
    for fd in $(ls -ln "/proc/$1/fd" 2> /dev/null | sed -n 's/.* \([0-9]*\) -> .*-[0-9a-f]*\.wal.*/\1/p'); do
        for segment in "$2"/*.wal; do
            if [ "/proc/$1/fd/$fd" -ef "$segment" ]; then return 1; fi
        done
        case $(readlink "/proc/$1/fd/$fd") in *.wal*) is_replaced=true ;; esac  # unless it was closed meanwhile
    done
    $is_replaced
}

# PID DB WAL. After a defragmentation or a snapshot, the previous db file may still be open beside the current one.
deleted_files() {
    open=$(ls -ln "/proc/$1/fd" 2> /dev/null | grep -o '/member/snap/db.*' | sort -u)
    if ! ls "$3"/*.wal > /dev/null 2>&1 || is_log_replaced "$1" "$3"; then echo wal
    elif [ ! -f "$2" ] || [ "$open" = '/member/snap/db (deleted)' ]; then echo db; fi
}

# SNAP-DIR MEMBER-ID. Prints nothing until the member has adopted a snapshot from the leader, which has the members as
# JSON. etcd receives the db as a .snap.db file, then syncs the .snap file and its log, and then renames the db.
snapshot_state() {
    last=''
    for last in "$1"/*.snap; do :; done
    if [ ! -f "$last" ]; then return; fi
    for received in "$1"/*.snap.db; do
        if [ -e "$received" ]; then return; fi
    done
    if LC_ALL=C grep -q "\"Path\":\"/0/members/$2/attributes\"[^}]*clientURLs" "$last"; then echo published
    else echo unpublished; fi
}
