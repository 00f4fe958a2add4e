# shellcheck shell=sh
# Examines and packs what the search has found. Only regular files are opened. Needs places.sh and stored_copies.sh.

# PATH INSIDE... Prints who can write to these, and to each directory above. A mode is hexadecimal, with the type.
print_writers() {
    copy=$1 parent=${1%/*}
    while [ -n "$parent" ]; do
        set -- "$@" "$parent"
        parent=${parent%/*}
    done
    { stat -c '%u:%g:%f %U' "$@"; stat -L -c '%u:%g:%f %U' "$@"; } | sort -u | tr ' ' : | while IFS= read -r line; do
        printf 'writer:%s 0 0 %s\n' "$line" "$copy"
    done
}

examine_directory() {
    copy=$1
    for path in "$copy"/snap "$copy"/wal "$copy"/snap/db "$copy"/snap/*.snap* "$copy"/wal/*; do
        if [ -L "$path" ]; then
            print_file irregular "$path"
        elif [ -f "$path" ] || [ -d "$path" ]; then
            set -- "$@" "$path"
        elif [ -e "$path" ]; then
            print_file irregular "$path"
        fi
    done
    print_writers "$@"
    printf 'directory 0 0 %s\n' "$copy"
}

# The first entry of a zip archive. Few hosts have unzip, but gzip knows its compression.
unzip_first() {
    # shellcheck disable=SC2046 # the lengths of its name and of its extra field
    set -- "$1" $(od -An -tu1 -j 26 -N 4 "$1")
    { printf '\037\213\010\0\0\0\0\0\0\003'; tail -c +$((31 + $2 + 256 * $3 + $4 + 256 * $5)) "$1"; } | gzip -dc
}

# BYTES. Whether that much of the input has bbolt's first page, or an archive's entry for a WAL or a packed snapshot.
has_database() {
    head -c "$1" | tr -s '\000' '@' |
        grep -qE "$(printf '\004@\355\332\014\355\002@')|wal/([0-9a-f-]{33}[.]wal|[01][.]tmp)@0|[.](db|snapshot)[.](gz|zst|xz|bz2|zip)@0"
}

# FILE BYTES. Prints db, packed, other, or opaque for an archive that this host cannot look into.
content_of() {
    case $(od -An -v -tx1 -N 262 "$1" | tr -d ' \n') in
        ????????????????????????????????edda0ced*) echo db; return ;;
        504b0304*) if unzip_first "$1" | has_database "$2"; then echo packed; else echo opaque; fi; return ;;
        *7573746172) if has_database "$2" < "$1"; then echo packed; else echo other; fi; return ;;
        1f8b*) program=gzip ;;
        28b52ffd*) program=zstd ;;
        fd377a585a00*) program=xz ;;
        425a68*) program=bzip2 ;;
        7801* | 789c* | 78da*) echo opaque; return ;;
        *) echo other; return ;;
    esac
    if ! command -v "$program" > /dev/null; then
        echo opaque
    elif "$program" -dc < "$1" | has_database "$2"; then
        echo packed
    else
        echo other
    fi
}

# BYTES PATH
examine() {
    if [ -d "$2" ]; then
        examine_directory "$2"
    elif [ -f "$2" ] && [ ! -L "$2" ]; then
        content=$(content_of "$2" "$1")
        if [ "$content" != other ]; then print_writers "$2"; fi
        printf '%s 0 0 %s\n' "$content" "$2"
    fi
}

# BYTES PATH BYTES PATH... Eight at a time, because the host also runs etcd.
examine_all() {
    trusted_ids | sed 's|.*|trusted & /|'
    while [ $# != 0 ]; do
        in_place "$2" examine "$1" "$2"
        shift 2
        if [ $(($# % 16)) = 0 ]; then wait; fi
    done
}

# PATH COMMAND... Runs it with the file, or with the regular files of a data dir, a member directory or a log.
with_files() {
    copy=$1
    shift
    if [ -f "$copy" ]; then
        cd "${copy%/*}/" && "$@" "./${copy##*/}"
        return
    fi
    cd "$copy" 2> /dev/null || { printf '%s is neither a regular file nor a directory\n' "$copy" >&2; exit 1; }
    if [ -d member ]; then cd member || exit 1; fi
    count=$#
    for path in snap/db snap/*.snap snap/*.snap.db wal/*.wal ./*.wal; do
        if [ -L "$path" ] || [ -L "${path%/*}" ] || { [ -e "$path" ] && [ ! -f "$path" ]; }; then
            printf '%s is not a regular file inside this directory\n' "$PWD/$path" >&2
            exit 1
        fi
        if [ -f "$path" ]; then set -- "$@" "$path"; fi
    done
    [ $# != "$count" ] || { printf '%s has no files of etcd\n' "$copy" >&2; exit 1; }
    "$@"
}

# Prints the path without links, then the size of each file. Holes count: not every tar leaves them out.
measure_copy() {
    real=$(readlink -f "$1") || real=$1
    if [ -d "$real/member" ]; then real=$real/member; fi
    if [ -d "$real" ]; then printf '%s/\n' "$real"; else printf '%s\n' "$real"; fi
    with_files "$real" stat -c %s
}

# PATH [OMITTED]. Where tar can, it leaves out holes and the file named OMITTED.
pack_copy() {
    case $1:$(tar --help 2>&1) in
        */:*--sparse*) with_files "$1" tar --sparse ${2:+"--exclude=$2"} --blocking-factor=128 -cf - ;;
        *) with_files "$1" tar -cf - ;;
    esac
}
