# shellcheck shell=sh
# Runs the script $1 in a helper pod, which has the member's user.

run_in_helper() {
    if [ "$(id -u)" != 0 ]; then export runs_as_member=yes; fi
    umask 022
    eval "set --; $1"
}
