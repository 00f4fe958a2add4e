# shellcheck shell=sh
# Runs the script $1 as the right user.

# The member's user must be able to enter new directories.
run_with_umask() {
    umask 022
    eval "set --; $1"
}

# On Red Hat's systems, sudo removes /usr/local/bin from the PATH.
run_as_root() {
    if [ "$(id -u)" != 0 ] && sudo -n sh -c : < /dev/null 2> /dev/null; then
        exec sudo -n sh -c "PATH=\$PATH:/usr/local/bin; umask 022; $1"
    fi
    run_with_umask "$1"
}
