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

# After a wrong password sudo asks again, and pam_faillock counts the end of the input as a second failure. So the input
# stays open, and sudo is ended at its second prompt.
test_sudo() {
    {
        # shellcheck disable=SC2016
        { printf '%s\n' "$sudo_password"; await_verdict >&3 2> /dev/null; true; } | {
            LC_ALL=C sh -c 'echo "pid $$"; exec sudo -S -k -p "$0" sh -c :' 'balsadm-prompt
' 2>&1 && echo 'status 0' || echo 'status 1'
        }
    } 3>&1 | read_sudo_verdict
}

# A write fails once read_sudo_verdict has returned. The limit is for a prompt that it does not recognize.
await_verdict() (
    left=100
    while [ "$left" -gt 0 ] && sleep 0.2 && echo; do left=$((left - 1)); done
)

read_sudo_verdict() {
    has_asked=''
    while IFS= read -r line; do
        case $line in
            '') ;;
            'pid '*) sudo_pid=${line#pid } ;;
            *'status '[01]) return "${line##* }" ;;
            *balsadm-prompt)
                if [ -n "$has_asked" ]; then
                    kill -KILL "$sudo_pid" 2> /dev/null || :
                    echo 'sudo: incorrect password' >&2
                    return 1
                fi
                has_asked=yes ;;
            *) printf '%s\n' "$line" >&2 ;;
        esac
    done
    return 1
}

# Prints why sudo fails.
# sudo also asks a user who may not use it. Only -v says so without a password.
sudo_wants_password() {
    if [ "$(id -u)" = 0 ]; then return 1; fi
    if refusal=$(LC_ALL=C sudo -n sh -c : 2>&1); then return 1; fi
    printf '%s\n' "$refusal"
    case $refusal in *'is required'*) ;; *) return 1 ;; esac
    case $(LC_ALL=C sudo -n -v 2>&1) in *'may not run'*) return 1 ;; esac
}
