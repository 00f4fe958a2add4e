# shellcheck shell=sh
# Since when a member has had its data, and balsadm's record in it. Needs persist.sh.

# DATA-DIR WAL-DIR RECORD
read_origin() {
    {
        stat -L -c 'born %W' "$2"
        stat -L -c 'modified %Y' "$1/member" "$1"/member/snap/* "$2"/*.wal
        # etcd writes and removes a file in them at each start. Moving them here also sets this time.
        stat -L -c 'changed %Z' "$1" "$1/member"
        # The first election begins term 2, so only a restore writes a raft snapshot of term 1.
        stat -c 'restored %Y' "$1"/member/snap/0000000000000001-*.snap
        if [ -f "$3" ]; then printf 'record '; head -c 65536 "$3" | tr -d '\n'; fi
    } 2> /dev/null
    return 0
}

# RECORD. The content is on the input. The data's owner can write this directory, so no link is followed.
write_record() {
    set -eC
    umask 022
    rm -f "$1"
    cat > "$1"
    chown -h "$(stat -L -c %u:%g "${1%/*}")" "$1" 2> /dev/null || :
    persist "$1"
}
