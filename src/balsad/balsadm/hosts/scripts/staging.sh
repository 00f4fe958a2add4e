# shellcheck shell=sh
# shellcheck disable=SC2154 # the caller sets the variables
# Receives a db file beside a member's data. It is named db.ID once it is complete, verified and synced.
# Needs persist.sh and paths.sh.
set -eu
umask 077
work="${side:-$data}/repair.$stamp"

# ID. The file may have waited for a long time since it was received.
is_intact() {
    [ -f "$work/db.$1" ] && [ -f "$work/checksum" ] && read -r program checksum < "$work/checksum" || return 1
    case $program in cksum | md5sum) ;; *) return 1 ;; esac
    case $("$program" < "$work/db.$1") in "$checksum "*) ;; *) return 1 ;; esac
}

# ID. Prints "staged", or else the checksum programs of the host.
survey_staged() {
    if is_intact "$1"; then echo staged; return; fi
    for program in cksum md5sum; do
        if command -v "$program" > /dev/null; then echo "$program"; fi
    done
}

discard_staged() { rm -f "$work"/db.* && persist "$work/db"; }

# PART PROGRAM. Prints the checksum of what has arrived: a connection that breaks ends the input too.
# Not synced: commit_db does that.
receive_db() {
    require_mounted "$data" "$wal"
    make_private "$data"
    make_private "$work"
    discard_staged
    part="$work/db.$1"
    : > "$part"
    # The disk writes while the rest arrives, and a member that runs on it is spared one long flush.
    (while sleep 1 && [ -e "$part.open" ] && kill -0 $$; do sync_paths "$part"; done) < /dev/null > /dev/null 2>&1 &
    : > "$part.open"
    cat > "$part" || { discard_staged; return 1; }
    rm "$part.open"
    "$2" < "$part"
}

# PART ID PROGRAM CHECKSUM
commit_db() {
    test -f "$work/db.$1"
    echo "$3 $4" > "$work/checksum"
    persist "$work/checksum"
    rename_durably "$work/db.$1" "$work/db.$2"
}

print_db() { cat "$data/member/snap/db"; }

# ID. The input is a patch (db_patch.py). Prints "staged", or nothing if the member's db is not the one that it is for.
# Not synced: the disk writes while the members stop, and place_data waits for it. Until then a power cut can damage the
# file, so its name is valid only until the next boot.
patch_db() {
    require_mounted "$data" "$wal"
    make_private "$work"
    discard_staged
    # The script of an interrupted run may still be at work here, so each has its own names.
    patch="$work/patch.$$" part="$work/db.part-$$" own="$data/member/snap/db"
    trap 'rm -rf "$patch" "$part"' EXIT
    rm -rf "$patch"  # a power cut can bring back that of a process with the same ID
    mkdir "$patch"
    cat > "$patch/archive"
    gzip -t < "$patch/archive"
    tar -xzf "$patch/archive" -C "$patch"
    has_head || return 0
    cp --reflink=auto "$own" "$part" 2> /dev/null || cp "$own" "$part"
    has_head || return 0
    written=0
    while read -r first count; do
        dd if="$patch/pages" of="$part" bs=4096 skip=$written seek="$first" count="$count" conv=notrunc 2> "$patch/log" ||
            { cat "$patch/log" >&2; exit 1; }
        written=$((written + count))
    done < "$patch/extents"
    staged=$work/db.$1.$(boot_id)
    mv "$part" "$staged"
    sync_paths "$staged" < /dev/null > /dev/null 2>&1 &
    echo staged
}
has_head() { [ "$(head -c $(($(wc -c < "$patch/head"))) "$own" | od -v -tx1)" = "$(od -v -tx1 < "$patch/head")" ]; }
