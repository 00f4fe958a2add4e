# shellcheck shell=sh
# Archives of the files from which a running member's v2 store can be replayed.

# SNAP-DIR. The newest raft snapshot.
pack_last_snapshot() {
    cd "$1" || exit 1
    for last in *.snap; do :; done
    if [ -e "$last" ]; then tar -chf - "$last"; else head -c 1024 /dev/zero; fi
}

# WAL-DIR INDEX. The segments with the entries after INDEX, which has 16 hexadecimal digits like their names.
pack_log_after() {
    cd "$1" || exit 1
    names=$(printf '%s\n' *.wal | awk -v after="x$2" '"x" substr($0, 18, 16) <= after { all = "" } { all = all " " $0 } END { print all }')
    case $(tar --help 2>&1) in *--sparse*) sparse=--sparse ;; *) sparse='' ;; esac
    # shellcheck disable=SC2086 # etcd's file names have no whitespace
    tar -chf - $sparse $names || test $? = 1
}
