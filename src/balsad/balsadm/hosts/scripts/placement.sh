# shellcheck shell=sh disable=SC2154,SC2174
# Puts new data in place, and moves old data aside.
# Needs persist.sh, paths.sh, mounts.sh, data_lock.sh, $stamp and the member's variables.

set -eu

# Prints this user's UID:GID and the first of the member's files that this user may not use.
denied_file() {
    for file in "$data/member" "${db%/*}" "$db" "${wal:-$data/member/wal}" "${wal:-$data/member/wal}"/*.wal "$data"; do
        if [ ! -e "$file" ]; then continue; fi
        if [ ! -r "$file" ] || { [ ! -w "$file" ] && [ "$file" != "$data" ] && [ "$(stat -L -c %u "$file")" != "$(id -u)" ]; }; then
            echo "$(id -u):$(id -g) $file"; return
        fi
    done
}

# Every write changes the last segment of the log, and every commit of the db one of its first two pages.
fingerprint() {
    if [ -n "${runs_as_member:-}" ] && denied=$(denied_file) && [ -n "$denied" ]; then
        echo "${denied#* }: permission denied for the user ${denied%% *}" >&2; exit 1
    fi
    # Debian's BusyBox has no cksum.
    sum=$(command -v cksum || command -v md5sum) || { echo "neither cksum nor md5sum is installed" >&2; exit 1; }
    last=''
    for last in "${wal:-$data/member/wal}"/*.wal; do :; done
    if [ -f "$last" ] || [ -f "$db" ]; then
        echo "${last##*/} $("$sum" 2> /dev/null < "$last") $(head -c 131072 "$db" 2> /dev/null | "$sum")"
    fi
}

require_unchanged() {
    if [ -z "${is_checked:-}" ]; then return; fi
    if is_open || [ "$(fingerprint)" != "$expected" ]; then
        echo "the data has changed since it was checked" >&2; exit 1
    fi
}

# A link keeps data on another disk. It stays, and its target is replaced.
followed() {
    if [ -L "$1" ] && target=$(readlink -f "$1") && { [ -e "$target" ] || [ -e "$target.$stamp" ]; }; then
        printf '%s\n' "$target"
    else
        printf '%s\n' "$1"
    fi
}
member=$(followed "$data/member")
new="$member.new"
aside="$member.$stamp"
if [ -n "${side:-}" ]; then new="$side/member.new" aside="$side/member.$stamp"; fi
# A log in its usual place moves with the data.
if [ "$wal" = "$data/member/wal" ]; then wal=''; fi
wal=$(followed "$wal")
# The link of a log whose disk is new has no target yet.
if [ -L "$wal" ] && resolve_path "$wal"; then wal=$resolved; fi

# A member that joins a new cluster later gets its data after this operation has retired the old.
is_vacant() { [ -f "$member" ] && [ -e "$aside" ]; }
previous=$member
if is_vacant; then previous=$aside; fi

# Prints the mount points, which cannot be renamed, and the link targets that also hold other directories.
unmovable() {
    for path in "$member" "$member/snap" "${wal:-$member/wal}"; do
        if [ ! -d "$path" ]; then continue; fi
        target=$(readlink -f "$path")
        if cut -d ' ' -f 2 /proc/mounts | sed 's/[\]040/ /g' | grep -qxF -- "$target"; then printf '%s\n' "$target"
        elif [ -L "$path" ] && ls -d "$target"/*/ > /dev/null 2>&1; then printf '%s\n' "$target"; fi
    done
}
require_movable() {
    if [ -n "$(unmovable)" ]; then
        echo "cannot move $(unmovable) aside: it is a mount point, or holds other directories" >&2; exit 1
    fi
}

owner_of() { stat -L -c %u:%g "$1" 2> /dev/null || :; }
is_user() { [ -n "$1" ] && [ "${1%:*}" != 0 ]; }

# The owner of the member's data, or else of the newest that a repair has moved aside.
old_owner() {
    owner=''
    for path in "${side:-$data}"/member.[0-9]*/snap "$data/member/snap"; do
        if [ -d "$path" ]; then owner=$(owner_of "$path"); fi
    done
    echo "$owner"
}

# $user as UID:GID; empty if the host has no such user.
named_owner() {
    case $user in
        '') ;;
        *[!0-9:]*)
            uid=$(id -u "${user%%:*}" 2> /dev/null) || return 0
            echo "$uid:$(id -g "${user%%:*}")" ;;
        *:*) echo "$user" ;;
        *) echo "$user:$(id -g "$user" 2> /dev/null || echo "$user")" ;;
    esac
}

# The old data comes first, because a container may map its user to another one. For the same reason, the data dir
# comes before a numeric $user. The data dir may also be root's, with rights for etcd's group.
new_owner() {
    case $user in *:*) named='' ;; *) named=$(named_owner) ;; esac
    current=$(owner_of "$previous/snap")
    for owner in "$current" "$named" "$(owner_of "$data")" "$(named_owner)"; do
        if is_user "$owner"; then echo "$owner"; return; fi
    done
    if [ -z "$user" ] && is_user "$(old_owner)"; then old_owner; return; fi
    echo "${current:-0:0}"
}

# Whether anything on the host shows who must own new data. A user other than root has no choice.
has_owner() {
    if [ "$(id -u)" != 0 ] || [ -n "$(old_owner)" ] || is_user "$(owner_of "$data")"; then echo yes; fi
}

# Prints what would make place_data fail: a kind, and the path or name that it is about.
find_obstacle() {
    for tool in tar gzip; do
        if ! command -v $tool > /dev/null; then echo "tool $tool"; return; fi
    done
    if [ -n "$user" ] && [ -z "$(named_owner)" ] && ! is_user "$(old_owner)"; then echo "user $user"; return; fi
    for path in "$data" "${member%/*}" "${wal%/*}"; do
        if [ -z "$path" ]; then continue; fi
        if ! resolve_path "${path%/}" || [ ! -d "$nearest" ] || [ ! -w "$nearest" ]; then
            echo "directory $nearest"; return
        fi
    done
}
require_placeable() {
    require_mounted "$data" "$wal"
    obstacle=$(find_obstacle)
    if [ -n "$obstacle" ]; then echo "cannot put new data in place; check the $obstacle" >&2; exit 1; fi
}

# Not synced: the caller first puts something in its place, because a member that boots without it starts from nothing.
move_aside() {
    if [ -L "$data/member" ] && [ "$member" != "$data/member" ]; then ln -sfn "$aside" "$data/member.$stamp"; fi
    if [ -f "$member" ] && grep -q ' is in no cluster now' "$member"; then rm "$member"; fi  # see retire_data
    if [ -e "$member" ] || [ -L "$member" ]; then mv "$member" "$aside"; fi
    if [ ! -e "$aside" ]; then rm -f "$aside"; mkdir "$aside"; fi
}

# Rename a directory, moving an existing one aside. One may already have been moved aside if this script was
# interrupted, and an etcd that was started meanwhile made data of its own.
place() {
    if [ ! -e "$1" ]; then return; fi
    if [ -e "$2.$stamp" ]; then old=$2.started.$stamp; else old=$2.$stamp; fi
    if [ -e "$2" ]; then mv "$2" "$old"; fi
    mv "$1" "$2"
    persist "$1" "$2"
}

# For `snap` and `wal`: if the old one is a link, the new one is written beside its target and gets the same link.
stage_linked() {
    if [ ! -L "$previous/$1" ] || [ ! -d "$previous/$1" ] || [ ! -d "$new/$1" ]; then return; fi
    target=$(readlink -f "$previous/$1")
    case $target in "$(readlink -f "$previous")"/*) return ;; esac
    rm -rf "$target.new"
    mv "$new/$1" "$target.new"
    cp -a "$previous/$1" "$new/$1"
    persist -r "$target.new"
}
place_linked() {
    if [ ! -L "$new/$1" ]; then return; fi
    target=$(readlink -f "$new/$1")
    place "$target.new" "$target"
    ln -sfn "$target.$stamp" "$aside/$1"
    persist "$aside/$1"
}

# An archive without a db names one that staging.sh has received, and the size of its log.
# Not synced: place_data does that for all of $new.
link_staged() {
    if [ ! -f "$new/staged" ]; then return; fi
    read -r staged log_bytes < "$new/staged"
    staged_db=db.$staged.$(boot_id)  # see patch_db
    if [ ! -f "$staged_db" ]; then staged_db=db.$staged; fi
    if [ ! -f "$staged_db" ]; then echo "the new db file is gone, as after a reboot" >&2; exit 1; fi
    ln "$staged_db" "$new/snap/db" 2> /dev/null || cp "$staged_db" "$new/snap/db"
    # The ID begins with the file's size. What follows the last whole sector is the checksum of a snapshot.
    dd if=/dev/null of="$new/snap/db" bs=1 seek=$((${staged%-*} / 512 * 512)) 2> /dev/null
    for segment in "$new"/wal/*.wal; do dd if=/dev/null of="$segment" bs=1 seek="$log_bytes" 2> /dev/null; done
    rm "$new/staged"
}

place_data() {
    require_mounted "$data" "$wal"
    # An earlier run may still be at work here, whose connection broke.
    if command -v flock > /dev/null; then
        exec 9> .lock
        left=600
        until flock -n 9; do
            left=$((left - 1))
            if [ "$left" = 0 ]; then echo "another run of this script is still in progress" >&2; exit 1; fi
            sleep 1
        done
    fi
    if [ ! -e "$aside" ] || [ -e "$new" ]; then
        if is_open; then echo "etcd is running on $data; stop it first" >&2; exit 1; fi
    fi
    # Whatever needs disk space is written before anything is moved.
    if [ ! -e "$aside" ] || is_vacant; then
        require_movable
        make_private "$data"
        rm -rf "$new"
        mkdir -m 700 "$new"
        tar -xzf "$archive" -C "$new"
        link_staged
        owner=$(new_owner)
        # A data dir that was lost is recreated, and the disk below may be new, too.
        if [ -z "${runs_as_member:-}" ] && is_user "$owner" && [ ! -e "$previous/snap" ]; then
            # Another user's directory with rights for a group may be shared.
            case $(stat -L -c %u:%a "$data") in [1-9]*:77? | [1-9]*:?77?) ;; *) chown "$owner" "$data/" ;; esac
        fi
        if [ -z "${runs_as_member:-}" ]; then chown -R "$owner" "$new"; fi
        if command -v chcon > /dev/null; then chcon -R --reference="$data" "$new" 2> /dev/null || true; fi
        stage_linked snap
        if [ -z "$wal" ]; then stage_linked wal; fi
    fi
    if [ -n "$wal" ] && [ -e "$new/wal" ]; then
        rm -rf "$wal.new"
        if [ ! -d "${wal%/*}/" ]; then
            make_private "${wal%/*}"
            if [ -z "${runs_as_member:-}" ]; then chown "$(owner_of "$new")" "${wal%/*}/"; fi
        fi
        cp -a "$new/wal" "$wal.new"
        persist -r "$wal.new"
        rm -r "$new/wal"
    fi
    sync_renames "$new/snap"
    persist -r "$new"
    if [ ! -e "$aside" ]; then
        if is_open; then echo "etcd was started on $data meanwhile" >&2; exit 1; fi
        require_unchanged
        move_aside
    fi
    if is_vacant; then rm "$member"; fi
    # The renames on another disk must not survive a power cut without this one.
    if [ -n "$wal" ] || [ -L "$new/snap" ] || [ -L "$new/wal" ]; then persist "$aside" "$member"; fi
    place_linked snap
    place_linked wal
    if [ -n "$wal" ]; then place "$wal.new" "$wal"; fi
    place "$new" "$member"
    persist "$member" "$data/member"
    exec 9>&-
}

# [REASON]: see retirement.py.
retire_data() {
    require_mounted "$data" "$wal"
    make_private "$data"
    # A file replaces the member directory, so that an etcd started here cannot serve the old data.
    if [ ! -e "$data/member" ] || [ ! -e "$aside" ]; then
        if [ -e "$data/member" ]; then require_unchanged; fi
        resolve_path "$member"
        blocker=$resolved
        printf '%s\n' "$name is in no cluster now. Its data is in $aside. To add it: balsadm recover member" \
            ${1:+"$1"} > "$blocker.notice"
        persist "$blocker.notice"
        if [ -e "$data/member" ]; then move_aside; fi
        mv "$blocker.notice" "$blocker"
        persist "$blocker" "$aside"
    fi
    if [ -d "$wal" ] && [ ! -e "$wal.$stamp" ]; then mv "$wal" "$wal.$stamp"; fi
    persist "$data/member" "$wal"
}

# SIZE. The directory is beside the data, where there is disk space. A connection that breaks ends the input too.
receive_data() {
    work="${side:-$data}/repair.$stamp" archive=data.$$.tar.gz
    require_mounted "$data" "$wal"
    make_private "$data"
    make_private "$work"
    cd "$work"
    rm -f data.*.tar.gz
    (umask 077; cat > "$archive")
    test "$(wc -c < "$archive")" -eq "$1"
    place_data
    cd /
    rm -rf "$work"
    persist "$work"
}

is_placed() { if [ -e "$aside" ] && [ ! -e "$new" ]; then echo yes; fi; }
is_retired() { if [ -f "$data/member" ]; then echo yes; fi; }
is_moved_aside() { if [ -e "$aside" ]; then echo yes; fi; }
