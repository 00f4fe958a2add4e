# shellcheck shell=sh disable=SC2154,SC3013
# Evidence for a member's data directory.

wal_head() {
    for file in "$1"/*.wal; do :; done
    od -An -v -tx1 -N 128 "$file" 2> /dev/null || :
}

is_read_only() { [ -d "$1" ] && [ ! -O "$1" ] && [ ! -w "$1" ] && [ "$(id -u)" != 0 ]; }

# Compares $data with the directory that the process sees, $inside, and with the link to its database, $open_db.
probe_data_dir() {
    section state
    if is_denied "$data/member" || is_read_only "$data"; then echo denied
    elif [ -e "$inside" ] && [ ! "$inside" -ef "$data" ]; then echo elsewhere
    elif [ -n "$open_db" ] && [ -e "$open_db" ] && [ ! "$open_db" -ef "$data/member/snap/db" ]; then readlink "$open_db"
    elif [ ! -e "$data" ]; then echo lost; fi
}
