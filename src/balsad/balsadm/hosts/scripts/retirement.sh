# shellcheck shell=sh
# The records of a server: retirement.py describes them. Needs paths.sh.

# MEMBER RECORD-NAME BYTES. Prints which of the two records follows.
read_records() {
    if [ -f "$1" ]; then
        echo retired
        head -c "$3" "$1"
    elif [ -f "$1/$2" ]; then
        echo settled
        head -c "$3" "$1/$2"
    elif [ -d "${1%/*}" ] && [ ! -x "${1%/*}" ]; then
        echo "${1%/*}: permission denied" >&2; exit 1
    fi
}

# MEMBER LINE. The data's owner can write this directory, so the new file is created exclusively.
change_reason() {
    set -eC
    if [ ! -f "$1" ]; then return; fi
    blocker=$(readlink -f "$1")
    rm -f "$blocker.notice"
    printf '%s\n%s\n' "$(head -n 1 "$blocker")" "$2" > "$blocker.notice"
    rename_durably "$blocker.notice" "$blocker"
}
