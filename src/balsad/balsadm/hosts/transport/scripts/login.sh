# shellcheck shell=sh
# Runs the script $1 as the right user.

# The member's user must be able to enter new directories.
run_with_umask() {
    umask 022
    eval "set --; $1"
}

# On Red Hat's systems, sudo removes /usr/local/bin from the PATH.
run_as_root() {
    if [ -n "${sudo_password:-}" ]; then
        run_with_password "PATH=\$PATH:/usr/local/bin; umask 022; $1"
        exit
    fi
    if [ "$(id -u)" != 0 ] && sudo -n sh -c : < /dev/null 2> /dev/null; then
        exec sudo -n sh -c "PATH=\$PATH:/usr/local/bin; umask 022; $1"
    fi
    run_with_umask "$1"
}

# printf is built in, so the password is in no argument list. The script's input begins after the empty line,
# whether sudo has read the password or not.
run_with_password() {
    { printf '%s\n\n' "$sudo_password"; cat 2> /dev/null; } |
        sudo -S -k -p '' sh -c "while IFS= read -r line && [ -n \"\$line\" ]; do :; done; $1"
}

test_sudo() { printf '%s\n' "$sudo_password" | LC_ALL=C sudo -S -k -p '' sh -c :; }

# Prints why sudo fails.
# sudo also asks a user who may not use it. Only -v says so without a password.
sudo_wants_password() {
    if [ "$(id -u)" = 0 ]; then return 1; fi
    if refusal=$(LC_ALL=C sudo -n sh -c : 2>&1); then return 1; fi
    printf '%s\n' "$refusal"
    case $refusal in *'is required'*) ;; *) return 1 ;; esac
    case $(LC_ALL=C sudo -n -v 2>&1) in *'may not run'*) return 1 ;; esac
}
