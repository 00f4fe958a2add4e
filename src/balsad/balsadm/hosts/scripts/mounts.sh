# shellcheck shell=sh disable=SC2154,SC3013
# Compares the mounts that the host's configuration expects with the present ones. Needs paths.sh.

tab=$(printf '\t')

# Prints a row for each entry: mount point, source, options and origin, separated by tabs.
fstab_mounts() {
    if [ ! -r /etc/fstab ]; then return 0; fi
    while read -r source point type options _ || [ -n "$source" ]; do
        case $source:$type in '#'* | *:ignore | *:swap) continue ;; esac
        case $point in /*) printf '%s\t%s\t%s\t/etc/fstab\n' "$point" "$source" "${options:-defaults},$type" ;; esac
    done < /etc/fstab
}

# The same rows for mount units. Of several files with one name the first counts, which is empty for a masked unit.
unit_mounts() {
    seen=/
    for file in /etc/systemd/system/*.mount /run/systemd/system/*.mount /run/systemd/generator/*.mount \
        /usr/local/lib/systemd/system/*.mount /usr/lib/systemd/system/*.mount /lib/systemd/system/*.mount; do
        case $seen in */"${file##*/}"/*) continue ;; esac
        # A unit is named after its mount point. Every host has these, and a shell reads them slowly.
        case ${file##*/} in proc-* | sys-* | dev-hugepages.mount | dev-mqueue.mount) continue ;; esac
        if [ ! -r "$file" ]; then continue; fi
        seen=$seen${file##*/}/ point='' source=- options='' origin=${file##*/}
        while IFS=" =$tab" read -r key value || [ -n "$key" ]; do
            case $key in
                Where) point=$value ;;
                What) source=$value ;;
                Options | Type) options=$options,$value ;;
                SourcePath) if [ "$value" = /etc/fstab ]; then origin=''; fi ;; # the entry may be gone by now
            esac
        done < "$file"
        # Distributions ship a tmp.mount that most hosts do not use.
        case $file:$options, in /etc/*) ;; *,tmpfs,*) continue ;; esac
        if [ -n "$point" ] && [ -n "$origin" ]; then
            printf '%s\t%s\t%s\t%s\n' "$point" "$source" "${options:-defaults}" "$origin"
        fi
    done
}

# Sets $canonical to a path without links. Its end need not exist.
canonicalize() {
    canonical=$1
    if resolve_path "$1" && existing=$(readlink -f "$nearest"); then canonical=${existing%/}$missing; fi
}

# An automount point is mounted by its first use, if its disk is there.
is_mounted() {
    test -e "$1/." || return 1
    sed -e '/^[^ ]* [^ ]* autofs /d' -e 's/^[^ ]* \([^ ]*\) .*/\1/' -e 's/[\]040/ /g' /proc/mounts | grep -qxF -- "$1"
}

# POINT PATH. Whether the path is on a disk that is mounted below the point. Mounting the point would hide that disk.
has_mount_below() {
    inner=$2
    while case $inner in "$1"/*) true ;; *) false ;; esac; do
        if is_mounted "$inner"; then return 0; fi
        inner=${inner%/*}
    done
    return 1
}

# PATH DEPTH. Prints the rows of `missing_mounts` for one path, and for the source of each bind mount above it.
missing_above() (
    canonicalize "$1"
    path=$canonical
    printf '%s\n' "$expected_mounts" | while IFS=$tab read -r point source options origin; do
        point=${point%/}
        case $point in '' | /proc/* | /sys/* | /dev/hugepages | /dev/mqueue) continue ;; esac
        canonicalize "$point"
        case $path/ in "$canonical"/*) ;; *) case $1/ in "$point"/*) ;; *) continue ;; esac ;; esac
        if has_mount_below "$canonical" "$path"; then continue; fi
        state=unmounted below=''
        if is_mounted "$canonical"; then state=''; fi
        case ,$options, in *,bind,* | *,rbind,*)
            if [ "$2" -lt 8 ] && [ "$source" != "$point" ]; then below=$(missing_above "$source" $(($2 + 1))); fi
            if [ -n "$below" ]; then printf '%s\n' "$below"; fi
            # A bind mount that was made before its source's disk was mounted shows the directory below that disk.
            if [ -n "$below" ] || { [ -e "$source" ] && [ ! "$source" -ef "$point" ]; }; then state=${state:-stale}; fi
        esac
        if [ -n "$state" ]; then printf '%s\t%s\t%s\t%s\n' "$state" "$point" "$source" "$origin"; fi
    done
)

# PATH... Prints a row for each mount that these paths lack, in the order in which to mount them:
# `unmounted` or `stale`, mount point, source and origin. `unreadable` and a file means that the answer is unknown.
missing_mounts() (
    if [ -e /etc/fstab ] && [ ! -r /etc/fstab ]; then printf 'unreadable\t/etc/fstab\n'; fi
    expected_mounts=$(fstab_mounts; unit_mounts)
    case $expected_mounts in *\\040*) expected_mounts=$(printf '%s\n' "$expected_mounts" | sed 's/[\]040/ /g') ;; esac
    if [ -z "$expected_mounts" ]; then exit 0; fi
    if [ ! -r /proc/mounts ]; then printf 'unreadable\t/proc/mounts\n'; exit 0; fi
    for path; do
        if [ -n "$path" ]; then missing_above "${path%/}" 0; fi
    done
)

# DATA-DIR WAL-DIR. Any directory of a member may be a link to another disk, or a mount point.
missing_member_mounts() {
    if [ -n "$1" ]; then missing_mounts "$1/member/snap" "${2:-$1/member/wal}"; fi
}

# ROWS. Ends the script if a mount is missing.
refuse_missing_mounts() {
    if [ -z "$1" ]; then return 0; fi
    printf '%s\n' "$1" | while IFS=$tab read -r mount_state mount_point mount_source mount_origin; do
        case $mount_state:$mount_origin in
            stale:*) mount_command="mount --bind '$mount_source' '$mount_point'" ;;
            unmounted:/etc/fstab) mount_command="mount '$mount_point'" ;;
            unmounted:*) mount_command="systemctl start '$mount_origin'" ;;
            *) continue ;;
        esac
        echo "$mount_source is not mounted on $mount_point, as $mount_origin requires; run: $mount_command" >&2
        exit 1
    done || exit 1
}

# DATA-DIR WAL-DIR
require_mounted() { refuse_missing_mounts "$(missing_member_mounts "$1" "$2")"; }
