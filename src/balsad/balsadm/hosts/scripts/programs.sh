# shellcheck shell=sh
# The program files of servers.

print_version() { timeout 60 "$1" --version 2> /dev/null || :; }

print_head() { head -c 2048 "$(command -v "$1")" 2> /dev/null || :; }

# PID PROGRAM. /proc/PID/exe still leads to a program that has been deleted or renamed. It will be run as root, so it
# must be an etcd that belongs to root or to the owner of the installed program.
running_program() {
    exe=/proc/$1/exe
    name=$(readlink "$exe") || return 0
    case "${name##*/}" in etcd*) ;; *) return 0 ;; esac
    case "$(stat -L -c %u "$exe")" in 0 | "$(stat -L -c %u "$2")") echo "$exe" ;; esac
}
