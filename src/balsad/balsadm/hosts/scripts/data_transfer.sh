# shellcheck shell=sh
# Reads a member's data dir. tar's exit code 1 only says that a file grew meanwhile. Links are followed: on the other
# machine they would lead to other data.

# DIRECTORY OMITTED. Where tar can, it leaves out holes, the file named OMITTED, and the preallocated next segment.
# A WAL on its own disk has a lost+found, which only root can read.
pack_sparse() {
    test -d "$1" || { echo "no such directory: $1" >&2; exit 1; }
    case $(tar --help 2>&1) in
        *--sparse*) set -- "$1" --sparse --blocking-factor=128 --exclude='[01].tmp' --exclude=lost+found ${2:+"--exclude=$2"} ;;
        *) set -- "$1" ;;
    esac
    tar -chf - -C "$@" . || test $? = 1
}

# DIRECTORY wal|.
# BusyBox would send the zeros of the last segment, and of the preallocated next one.
pack_files() {
    cd "$1" 2> /dev/null || { echo "no such directory: $1" >&2; exit 1; }
    files=$(find . -follow -type f ! -name '[01].tmp')
    gzip=
    if [ "$2" = wal ]; then gzip=z; fi
    # shellcheck disable=SC2086 # etcd's file names have no whitespace
    tar "-ch${gzip}f" - ${files:-.} || test $? = 1
}

has_directory() { test ! -d "$1" || echo present; }

used_kib() { du -sk "$@" 2> /dev/null | cut -f 1; }
