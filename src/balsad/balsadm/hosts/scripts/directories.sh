# shellcheck shell=sh disable=SC2154
# Directories and disks. Needs persist.sh, paths.sh and mounts.sh.

nonempty_directories() {
    for path; do
        if [ -d "$path" ] && [ -n "$(ls -A "$path")" ]; then echo "$path"; fi
    done
}

usual_data_dirs() {
    for path in /var/lib/etcd* /var/etcd /data/etcd* /srv/etcd* /opt/etcd* /*.etcd; do
        for log in "$path"/member/wal "$path"/*/member/wal; do
            if [ -d "$log" ]; then echo "${log%/member/wal}"; fi
        done
    done
}

free_kib() {
    resolve_path "$1"
    df -Pk "$nearest" 2> /dev/null | awk 'NR == 2 { print $4 }'
}

# DIRECTORY USER. Data that a repair has moved aside, and its lock, may belong to root.
foreign_file() {
    { find "$1/" -maxdepth 0 ! -user "$2"; find "$1/member" "$1"/*.wal ! -user "$2"; } 2> /dev/null | head -n 1
}

mount_options() {
    resolve_path "$1"
    point=$(df -Pk "$nearest" 2> /dev/null | awk 'NR == 2 { print $6 }')
    awk -v point="$point" '$2 == point { options = $4 } END { print options }' /proc/mounts
}

# The running kernel, and the nearest directory that exists. Cloned machines share their /etc/machine-id.
locate_directory() {
    resolve_path "$1"
    { cat /proc/sys/kernel/random/boot_id && stat -L -c %d:%i "$nearest"; } 2> /dev/null || :
}

sizes_beside() {
    for live; do
        if [ -L "$live" ]; then live=$(readlink -f "$live") || continue; fi
        for path in "$live".*; do
            if [ -d "$path" ]; then du -sk "$path"; fi
        done
    done
}

# DIRECTORY SUFFIX. tar's exit code 1 only says that a file changed meanwhile.
pack_by_suffix() {
    cd "$1" || exit 1
    set -- *."$2"
    if [ -e "$1" ]; then tar -chf - "$@" || test $? = 1; else head -c 1024 /dev/zero; fi
}

# USER DATA-DIR WAL-PARENT WAL-DIR
create_directories() {
    set -e
    require_mounted "$2" "$4"
    if [ -n "$1" ] && ! id "$1" > /dev/null 2>&1; then
        PATH=$PATH:/usr/sbin useradd --system --user-group --no-create-home --home-dir /nonexistent \
            --shell /usr/sbin/nologin "$1"
        persist /etc/passwd /etc/shadow /etc/group /etc/gshadow
    fi
    make_private "$2"
    owner=${1:-root}:$(id -g "${1:-root}") # with `USER:`, the chown of uutils leaves the group
    chown "$owner" "$2/"
    # `member` is a file where `member remove` has moved the data aside.
    if [ -f "$2/member" ]; then rm "$2/member"; fi
    if [ -n "$3" ] && [ ! -d "$3" ]; then
        make_private "$3"
        chown "$owner" "$3/"
    fi
    persist "$2" "$3"
}

print_mount_point() { cut -d ' ' -f 2 /proc/mounts | sed 's/[\]040/ /g' | grep -xF -- "$(readlink -f "$1")" || :; }

# PATH. Prints `yes` if a power cut can undo a rename there despite `sync_renames`. Only ext2 to ext4 honour its flag;
# btrfs accepts it without effect. Data in memory or in a container's own layer is not meant to outlive the machine.
may_lose_renames() {
    resolve_path "$1"
    case $(stat -f -c %T "$nearest" 2> /dev/null) in
        ext[234]*) command -v chattr > /dev/null || echo yes ;;
        tmpfs | ramfs | overlay*) ;;
        *) echo yes ;;
    esac
}
