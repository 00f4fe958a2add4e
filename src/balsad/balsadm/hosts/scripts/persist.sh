# shellcheck shell=sh disable=SC2016
# Makes changes survive a power cut. A function that changes a host calls `persist` after its last write.

# [-r] PATH... Syncs each path and the directory that lists it, which is all that a removed or renamed path needs.
# -r includes all that is below the paths. A new file is persisted twice: before it gets its name, and afterwards.
persist() {
    sync_errors=$(sync_paths "$@" 2>&1) && return
    case $sync_errors in
        *'Input/output error'* | *'I/O error'* | *'No space'* | *'uota exceeded'* | *'Read-only'*)
            printf 'cannot write to the disk: %s\n' "$sync_errors" >&2
            exit 1 ;;
    esac
    # This user may not open one of the paths, or its file system cannot sync a directory.
    sync
}

# Other disks are left alone, because a member may be running on them. Without -d, the `sync` of uutils flushes them
# all. So does one that takes no FILE, as before coreutils 8.24; there `dd` syncs its output.
sync_paths() (
    export LC_ALL=C
    case $(sync --help 2>&1) in
        *' FILE...'*) flush='sync -d "$@"' ;;
        *FILE*) flush='sync "$@"' ;;
        *) flush='for path; do dd if=/dev/null conv=notrunc,fsync 1< "$path" || exit; done' ;;
    esac
    is_recursive='' parent=''
    if [ "$1" = -r ]; then is_recursive=yes; shift; fi
    for path; do
        shift
        case $path in '') continue ;; /*) path=${path%/} ;; *) path=./${path%/} ;; esac
        if [ -n "$is_recursive" ] && [ -d "$path" ]; then
            find "$path/" '(' -type f -o -type d ')' -exec sh -c "$flush" sh '{}' + || exit
        elif [ -f "$path" ] || [ -d "$path" ]; then
            set -- "$@" "$path"
        fi
        if [ "${path%/*}/" != "$parent" ] && [ -d "${path%/*}/" ]; then parent=${path%/*}/; set -- "$@" "$parent"; fi
    done
    if [ $# != 0 ]; then eval "$flush"; fi
)

# DIRECTORY. Makes the renames of other programs in it durable, where the file system can. New subdirectories inherit that.
# etcd does not sync the rename that adopts a leader's snapshot, nor before 3.7.5 that of a defragmentation.
sync_renames() { chattr +D "$1/" 2> /dev/null || :; }

# NEW PATH. Renames a file or directory, so that PATH is never incomplete.
rename_durably() { persist -r "$1" && mv "$1" "$2" && persist "$1" "$2"; }

# OPTION PATH. Like `rm`.
remove_durably() { rm "$1" "$2" && persist "$2"; }

# PATH [MODE]. Like `mkdir -p`.
make_directory() (
    path=${1:-/} mode=${2:-}
    if [ -d "$path" ]; then exit; fi
    set -- "$path"
    level=$path
    while level=$(dirname "$level") && [ ! -e "$level" ] && [ "$level" != . ]; do set -- "$@" "$level"; done
    mkdir ${mode:+-m "$mode"} -p "$path" && persist "$@"
)

boot_id() { cat /proc/sys/kernel/random/boot_id 2> /dev/null || :; }
