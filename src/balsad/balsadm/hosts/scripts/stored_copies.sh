# shellcheck shell=sh
# shellcheck disable=SC2154 # the caller sets data_dir, wal_dir and data_user
# Finds old data directories and snapshots. Jobs and their scripts are only read. Needs places.sh.
# A record is KIND NUMBER NUMBER PATH. No path with a control character is printed, so a name cannot forge one.

# Prints the user and group IDs of root, the data's owner and the operator. The data may have been deleted.
trusted_ids() {
    echo 0 0
    echo "${SUDO_UID:-$(id -u)} ${SUDO_GID:-$(id -g)}"
    stat -L -c '%u %g' "$data_dir" "$data_dir/member"
    for user in "$data_user" etcd; do
        if [ -n "$user" ] && uid=$(id -u "$user"); then echo "$uid $(id -g "$user")"; fi
    done
}

# KIND FILE
print_file() {
    case $2 in
        *[[:cntrl:]]*) printf 'name 0 0 %s\n' "$(printf %s "$2" | tr '[:cntrl:]' '?')" ;;
        *) stat -c "$1 %Y %s %n" "$2" ;;
    esac
}

# A larger write could be mixed with the records of other places.
line_by_line() { awk '{ print; fflush() }'; }

# Each entry of such a directory is a place of its own.
has_mount_below() {
    case $mounts in *" ${1%/}/"*) return 0 ;; esac
    return 1
}

# ---- jobs

# The absolute paths in the files whose names are on the input.
paths_in() {
    tr '\n' '\0' | xargs -0 -r grep -ohE '/[A-Za-z0-9_.@+/-]+' | grep -vE '^/+(dev|proc|sys)(/|$)' | sort -u |
        head -n 500
}

small_trusted_files() {
    while IFS= read -r path; do
        if [ -f "$path" ]; then printf '%s\0' "$path"; fi
    done | xargs -0 -r stat -L -c '%s %u %a %n' |
        awk -v users=" $users" '$1 < 65536 && index(users, " " $2 " ") && $3 !~ /[2367]$/ { sub(/^[0-9 ]+/, ""); print }'
}

# FILES, one on each line. Searches the directories that they name, if they save snapshots.
search_named_by() {
    for path in $(printf %s "$1" | tr '\n' '\0' | xargs -0 -r grep -liE 'etcd|snapshot +save' | paths_in); do
        in_place "$path" search_job_path "$path"
    done
}

search_job_path() {
    if [ ! -d "$1" ]; then set -- "${1%/*}"; fi
    case ${1%/} in
        '' | / | /usr | /var | /var/lib | /var/log | /etc | */bin | */sbin) ;;
        *) files_below "${1%/}" 3 ;;
    esac
}

search_jobs() {
    users=$(trusted_ids | cut -d ' ' -f 1 | tr '\n' ' ')
    jobs=$(
        {
            printf '%s\n' /etc/crontab /etc/cron.*/* /etc/crontabs/* /var/spool/cron/* /var/spool/cron/crontabs/*
            for timer in /etc/systemd/system/*.timer; do echo "${timer%.timer}.service"; done
        } | small_trusted_files
    )
    search_named_by "$jobs"
    search_named_by "$(printf %s "$jobs" | paths_in | small_trusted_files)"
}

# ---- the search, which reads no content of a copy

# DIRECTORY DEPTH. It leaves out the parts of balsadm's own backups, and the file that etcdctl is still writing.
files_below() {
    [ -d "$1" ] || return 0
    if has_mount_below "$1"; then
        search_matches "${1%/}" '/*' files_in_entry $(($2 - 1))
        return
    fi
    find -H "$1" -mindepth 1 -maxdepth "$2" -name '*[[:cntrl:]]*' -prune -exec printf 'name 0 0 %s\n' "$1/*" \; -o \
        -type d \( -name snap -o -name wal -o -name changes -o -name timelines \) -prune -o \
        -type f -size +0 ! -name 'part-[0-9]*' ! -name v2-keys ! -name '*.part' -exec stat -c 'file %Y %s %n' {} + |
        place=$1 awk 'NR > 50000 { print "many 0 0 " ENVIRON["place"]; exit } { print; fflush() }'
}

# PATH DEPTH
files_in_entry() {
    case $mounts:$2 in *" $1 "*:0) return ;; esac
    if [ -L "$1" ]; then return; fi
    if [ -f "$1" ] && [ -s "$1" ]; then print_file file "$1"; fi
    if [ "$2" != 0 ]; then files_below "$@"; fi
}

# DIRECTORY PATTERN...
directories_below() {
    root=$1
    shift
    for pattern; do
        if [ -n "$pattern" ] && has_mount_below "$root"; then
            first=${pattern#/}
            first=/${first%%/*}
            search "$root" "$first" directories_below "${pattern#"$first"}"
            continue
        fi
        for path in "$root"$pattern; do
            # shellcheck disable=SC3013 # dash and BusyBox have -ef
            if [ ! -d "$path/snap" ] || [ "$path" -ef "$data_dir/member" ]; then
                continue
            elif [ -f "$path/snap/db" ]; then
                print_file directory "$path/snap/db"
            elif [ ! -e "$path/snap/db" ] && [ -d "$path/wal" ]; then # the time of `snap` is that of the deletion
                print_file directory "$path/snap"
            fi
        done
    done
}

# Any user can write there, so only directories of root and of the data's owner count.
temporary_directories() {
    find /tmp/*etcd* /tmp/member* /var/tmp/*etcd* /var/tmp/member* -maxdepth 3 -name '*[[:cntrl:]]*' -prune -o \
        ! -user 0 ! -user "$(stat -L -c %u "$data_dir" || echo 0)" -prune -o \
        -type f -path '*/snap/db' -exec stat -c 'directory %Y %s %n' {} + | line_by_line
}

# Where a safety snapshot is often saved. A db file has at least four pages. Most files there are none of ours, so an
# odd name or a full directory is not reported.
temporary_files() {
    find -H "$1" -xdev -mindepth 1 -maxdepth 2 -name '*[[:cntrl:]]*' -prune -o \
        -type f \( -size +31 -o -name '*etcd*' -o -name '*snap*' -o -name '*.db.*' \) -size +0 ! -name '*.part' \
        -exec stat -c 'file %Y %s %n' {} + | head -n 50000 | line_by_line
}

# START PATTERN FUNCTION ARGUMENT... Each path that matches is a place of its own, and the function's first argument.
search() {
    case $2 in
        *[*?]*) in_place "$1$2" search_matches "$@" ;; # the expansion can hang too
        *) search_matches "$@" ;;
    esac
}

search_matches() {
    start=$1 glob=$2 action=$3
    shift 3
    for match in "$start"$glob; do
        case $match in
            *[[:cntrl:]]*) print_file name "$match" ;;
            "$start"*'*'*) if [ -e "$match" ]; then in_place "$match" "$action" "$match" "$@"; fi ;; # or nothing matched
            *) in_place "$match" "$action" "$match" "$@" ;;
        esac
    done
}

backups_below() {
    directories_below "$1" '/member*' '/*/member'
    files_below "$1" 3
}

search_home() {
    search "$1" '' directories_below '/*/member' '/member*' '/*etcd*' '/*/*/member'
    search "$1" '' files_below 1
}

own_data() {
    stat -L -c 'began %W 0 %n' "$wal_dir"
    stat -L -c 'own %Y 0 /' "$wal_dir"/*.wal "$data_dir"/member/snap/*.snap | sort | head -n 1
    stat -c 'moved %Z 0 %n' "$data_dir"/member.[0-9]*_* | line_by_line
    stat -L -c 'job %Y 0 /' /etc/systemd/system/*.wants/balsad-guard* /etc/systemd/system/*.wants/balsad-backup*
    # A db file or its directory that was renamed in place. A defragmentation writes db.tmp.
    for path in "$data_dir"/member/snap/db?* "$data_dir"/member/snap?*/db "$data_dir"/member/db*; do
        case $path in */db.tmp*) continue ;; esac
        if [ -f "$path" ] && [ ! -L "$path" ]; then print_file file "$path"; fi
    done
    # The raft snapshots and the first entries still name members that have been removed.
    {
        cat "$data_dir"/member/snap/*.snap
        head -c 16384 "$wal_dir"/0000000000000000-0000000000000000.wal
    } | tr '\000' '\n' |
        grep -oE '"/0/members/[0-9a-f]+/(a|raftA)ttributes"[^{}]*[{][^}]*|[{]"id":[0-9]+,"peerURLs":[^}]*' |
        sed 's|^|member 0 0 /|' | line_by_line
}

# TEMPORARY-DIRECTORY... These are searched for snapshots too.
list_copies() {
    above=${data_dir%/*} base=${data_dir##*/}
    mounts=" $(cut -d ' ' -f 2 /proc/mounts | tr '\n' ' ')"
    in_place "$data_dir" own_data
    in_place '/etc/cron*' search_jobs
    in_place /tmp temporary_directories
    for parent; do in_place "$parent" temporary_files "$parent"; done
    search "$data_dir" '' directories_below '/*' '/*/member'
    search "$data_dir" '?*' directories_below ''
    search "$above" '/member*' directories_below ''
    search "$above" '/*' directories_below /member
    search "${above:-/}" '?*' directories_below "/$base/member"
    search "/$base" '' directories_below /member
    search / '*.etcd' directories_below /member
    search_home ~
    # sudo can keep the operator's HOME.
    if [ ~ != ~root ]; then search_home ~root; fi
    search /data '*' directories_below '/*/member' '/*/*etcd*/member' '/*etcd*/*/member'
    search /home '/*' directories_below "/$base/member" '/*etcd*/member'
    for parent in /opt /srv; do search "$parent" '/*' directories_below "/$base/member"; done
    for names in 'var/lib/etcd*' 'var/etcd*' 'etcd*' 'opt/*etcd*' 'srv/*etcd*' 'home/*etcd*' \
        'etc/kubernetes/tmp/kubeadm-backup-etcd*'; do
        search / "$names" directories_below /member '/*/member'
    done
    for names in 'var/backup*' 'backup*' 'data/backup*' 'opt/backup*' 'srv/backup*' 'var/lib/etcd?backup*' \
        'opt/etcd/backup*' 'var/lib/rancher/*/server/db/snapshots' opt/rke/etcd-snapshots; do
        search / "$names" backups_below
    done
    for parent in "$data_dir" "${above:-/}" "$above/snapshots"; do search "$parent" '' files_below 1; done
}
