# shellcheck shell=sh disable=SC2010
# What a running member has open.

probe_sockets() {
    section fd; ls -ln "/proc/$1/fd"
    section tcp; grep -h ' 0A ' "/proc/$1/net/tcp" "/proc/$1/net/tcp6"
}

# PID DB WAL. After a defragmentation or a snapshot, the previous db file may still be open beside the current one.
deleted_files() {
    open=$(ls -ln "/proc/$1/fd" 2> /dev/null | grep -o '/member/snap/db.*' | sort -u)
    if ! ls "$3"/*.wal > /dev/null 2>&1; then echo wal
    elif [ ! -f "$2" ] || [ "$open" = '/member/snap/db (deleted)' ]; then echo db; fi
}
