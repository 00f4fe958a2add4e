# shellcheck shell=sh
# shellcheck disable=SC2154
# The files of Bitnami's start script and pre-stop hook. Needs persist.sh and the variables of placement.py.

log="${data%/*}/member_removal.log"

# The hook cannot redirect its output to a directory, so its shell does not run `member remove`.
disarm_hook() {
    if [ -f "$log" ]; then mv "$log" "$log.old" || return; fi
    make_directory "$log"
}

rearm_hook() {
    if [ -d "$log" ]; then rmdir "$log" && persist "$log"; fi
}

# ID
adopt_data() {
    for file in "$log" "$data/new_member_envs"; do
        if [ -f "$file" ]; then rename_durably "$file" "$side/member.$stamp/${file##*/}" || return; fi
    done
    test -n "$1" && echo "$1" > "$data/member_id" && persist "$data/member_id"
}
