# shellcheck shell=sh
# Finds old data directories and snapshots. Jobs and their scripts are only read.

# The absolute paths in the small files whose names are on the input.
paths_in() {
    tr '\n' '\0' | xargs -0 -r grep -ohE '/[A-Za-z0-9_.@+/-]+' | grep -vE '^/+(dev|proc|sys)(/|$)' | sort -u |
        head -n 500
}

small_files() {
    while IFS= read -r path; do
        if [ -f "$path" ]; then printf '%s\0' "$path"; fi
    done | xargs -0 -r stat -L -c '%s %n' | awk '$1 < 65536 { sub(/^[0-9]+ /, ""); print }'
}

# The directories that jobs name, if they or the scripts that they call save snapshots.
job_directories() {
    jobs=$(
        {
            printf '%s\n' /etc/crontab /etc/cron.*/* /etc/crontabs/* /var/spool/cron/* /var/spool/cron/crontabs/*
            for timer in /etc/systemd/system/*.timer; do echo "${timer%.timer}.service"; done
        } | small_files
    )
    { echo "$jobs"; echo "$jobs" | paths_in | small_files; } | tr '\n' '\0' |
        xargs -0 -r grep -liE 'etcd|snapshot +save' | paths_in | while IFS= read -r path; do
        if [ ! -d "$path" ]; then path=${path%/*}; fi
        case ${path%/} in
            '' | / | /usr | /var | /var/lib | /var/log | /etc | */bin | */sbin) ;;
            *) if [ -d "$path" ]; then echo "${path%/}"; fi ;;
        esac
    done | sort -u | head -n 20
}

# DEPTH DIRECTORY...
files_below() {
    depth=$1
    shift
    files=$(find -H "$@" -maxdepth "$depth" \( -name snap -o -name wal \) -prune -o -type f -size +0 \
        -exec stat -c 'file %Y %s %n' {} + | head -n 50000 | sort -k 2,2nr)
    printf '%s\n' "$files" | awk '$3 % 4096 == 32 || /etcd|snap/'
    # A copied db file has no hash, and may have any name. Its first page has bbolt's magic number.
    printf '%s\n' "$files" | awk '$3 >= 16384 && $3 % 4096 == 0' | head -n 20 | while read -r _ time size path; do
        if [ "$(od -An -tx1 -j 16 -N 4 "$path" | tr -d ' ')" = edda0ced ]; then
            printf 'db %s %s %s\n' "$time" "$size" "$path"
        fi
    done
}

# DATA-DIR WAL-DIR. Prints KIND TIME SIZE PATH.
list_copies() {
    {
        stat -L -c 'began %W 0 %n' "${2:-$1/member/wal}"
        # The first election begins term 2, so only a restore writes a raft snapshot of term 1.
        stat -c 'restored %Y 0 %n' "$1"/member/snap/0000000000000001-*.snap
        stat -c 'moved %Z 0 %n' "$1"/member.[0-9]*_*
        stat -L -c 'job %Y 0 %n' /etc/systemd/system/*.wants/balsad-guard* /etc/systemd/system/*.wants/balsad-backup*
        above=${1%/*} base=${1##*/}
        for path in "$1"/* "$1"/*/member "$above"/member* "$above/$base"?* "$above"/*/member "$above"?*/"$base"/member \
            /var/lib/etcd*/member /var/lib/etcd*/*/member /var/etcd*/member /data/etcd*/member /*.etcd/member \
            ~/*/member /home/*/"$base"/member /opt/*/"$base"/member /srv/*/"$base"/member /"$base"/member \
            ~/member* ~/*etcd* ~/*/*/member /backup*/member* /backup*/*/member /var/backup*/*/member /data/backup*/*/member \
            /opt/backup*/*/member /srv/backup*/*/member /data*/*/member /data*/*/*etcd*/member /data*/*etcd*/*/member \
            /etcd*/member /etcd*/*/member /var/etcd*/*/member /opt/*etcd*/member /opt/*etcd*/*/member \
            /srv/*etcd*/member /srv/*etcd*/*/member /home/*/*etcd*/member /home/*etcd*/*/member; do
            # shellcheck disable=SC3013 # dash and BusyBox have -ef
            if [ -f "$path/snap/db" ] && [ ! "$path" -ef "$1/member" ]; then
                stat -L -c 'directory %Y %s %n' "$path/snap/db"
            fi
        done
        # Any user can write there, so only directories of root and of the data's owner count.
        find /tmp/*etcd* /tmp/member* /var/tmp/*etcd* /var/tmp/member* -maxdepth 3 \
            ! -user 0 ! -user "$(stat -L -c %u "$1" || echo 0)" -prune -o \
            -type f -path '*/snap/db' -exec stat -c 'directory %Y %s %n' {} +
        # A db file or its directory that was renamed in place. A defragmentation writes db.tmp.
        for path in "$1"/member/snap/db?* "$1"/member/snap?*/db "$1"/member/db* "$1"/db*; do
            case $path in */db.tmp*) continue ;; esac
            if [ -f "$path" ]; then stat -L -c 'file %Y %s %n' "$path"; fi
        done
        files_below 1 ~ "$1" "${above:-/}"
        # shellcheck disable=SC2046 # these paths have no whitespace
        files_below 3 $(job_directories) /var/backups /var/backup /backup* /data/backup* /opt/backup* /srv/backup* \
            /var/lib/etcd?backup* /opt/etcd/backup* /var/lib/rancher/*/server/db/snapshots /opt/rke/etcd-snapshots
    } 2> /dev/null
    return 0
}

pack_copy() { tar -chf - -C "${1%/*}/" "./${1##*/}"; }

copy_kib() { du -skL "$1" | cut -f 1; }
