# shellcheck shell=sh
# Paths that may not exist yet. Needs persist.sh.

# Sets $resolved to the place of a path, also behind a link whose target is missing, and $nearest to the part of it
# that exists. Fails for a loop of links.
resolve_path() {
    nearest=$1 missing='' links=0
    while [ ! -e "$nearest" ]; do
        if [ -L "$nearest" ]; then
            links=$((links + 1))
            if [ "$links" -gt 40 ]; then return 1; fi
            link=$(readlink "$nearest")
            case $link in /*) nearest=${link%/} ;; *) nearest=$(dirname "$nearest")/${link%/} ;; esac
        else
            missing=/${nearest##*/}$missing nearest=$(dirname "$nearest")
        fi
    done
    resolved=${nearest%/}$missing
}

# Creates a private directory. Its missing parents can be entered by all.
make_private() {
    resolve_path "$1" || { echo "$1 is a loop of links" >&2; exit 1; }
    if [ -d "$1" ]; then return; fi
    (umask 022; make_directory "$resolved" 700) || return
    # Under SELinux, it has inherited its parent's label. Only the new directories are relabelled.
    if command -v restorecon > /dev/null; then
        missing=${missing#/}
        restorecon -R "${nearest%/}/${missing%%/*}" 2> /dev/null || :
        persist "$resolved"
    fi
}
