# shellcheck shell=sh
# The program files of servers. Needs persist.sh.

print_version() { timeout 60 "$1" --version 2> /dev/null || :; }

version_error() {
    output=$(timeout 60 "$1" --version 2>&1) && return
    code=$?
    if [ $code -gt 128 ]; then echo "SIG$(kill -l $code)"; else printf '%s\n' "${output:-exit code $code}" | tail -n 1; fi
}

print_head() { head -c 2048 "$(command -v "$1")" 2> /dev/null || :; }

# PID PROGRAM. /proc/PID/exe still leads to a program that has been deleted or renamed. It will be run as root, so it
# must be an etcd that belongs to root or to the owner of the installed program.
print_running_version() {
    exe=/proc/$1/exe
    name=$(readlink "$exe") || return 0
    case "${name##*/}" in etcd*) ;; *) return 0 ;; esac
    case "$(stat -L -c %u "$exe")" in 0 | "$(stat -L -c %u "$2")") print_version "$exe" ;; esac
}

# PROGRAM FLAG... With --version, etcd parses all flags and exits before it opens a file or a port.
flag_error() {
    program=$1; shift
    pattern='^(flag provided but not defined|invalid .*value|flag needs an argument|bad flag syntax)'
    output=$("$program" --version "$@" 2>&1) || printf '%s\n' "$output" | grep -m 1 -E "$pattern" || :
}

# The program file contains a Go struct tag for each key.
config_keys() { LC_ALL=C grep -a -o 'json:"[a-z0-9-]*' "$1" | cut -c 7-; }

# Prints a tar archive with the file `etcd`, or fails: a script depends on files that are installed elsewhere.
# Not synced: its links are temporary.
pack_program() {
    set -e
    program=$(readlink -f "$(command -v "$1")")
    cd "${program%/*}"
    if [ -d lib ] && [ -d licenses ] && [ -f balsadm ]; then tar -cf - .; return; fi
    head -c 4 "$program" | grep -q ELF
    links=$(mktemp -d)
    trap 'rm -rf "$links"' EXIT
    ln -s "$program" "$links/etcd"
    for tool in etcdctl etcdutl; do
        if [ -f $tool ]; then ln -s "$PWD/$tool" "$links"; fi
    done
    # The program of balsad's packages is a launcher for the Python in /usr/lib/balsad.
    if [ -d ../lib/balsad ] && grep -q /lib/balsad "$program"; then
        mkdir "$links/lib" "$links/licenses"
        ln -s "$PWD/../lib/balsad" "$links/lib"
        ln -s "$PWD/balsadm" "$links"
    fi
    tar -C "$links" -chf - .
}

install_program() {
    set -e
    if [ -d "$1" ]; then return; fi
    new="$1.new.$$"
    trap 'rm -rf "$new"' EXIT
    make_directory "$new"
    tar -xf - -C "$new"
    chmod -R go=rX "$new"
    "$new/etcd" --version > /dev/null
    rename_durably "$new" "$1"
    rm -rf "${1:?}/${new##*/}" # where `mv` has put it, if another member of this host has installed it meanwhile
    # Under SELinux, systemd runs a program by its label. The policy gives `bin_t` only to paths with a `bin` directory.
    if command -v restorecon > /dev/null; then restorecon -R "$1" 2> /dev/null || :; persist -r "$1"; fi
}
