# shellcheck shell=sh
# What can be found out about a member that commands start.

# SERVICE FILE...
probe_services() {
    init_script=$1; shift
    show "$@"
    if [ ! -d /run/systemd/system ] && command -v rc-service > /dev/null; then
        section openrc
        if [ -e "/etc/init.d/$init_script" ]; then rc-service "$init_script" status 2>&1; fi
    fi
}

# A program, which has NUL bytes, is no script.
print_scripts() {
    for file; do
        if [ -f "$file" ] && [ "$(head -c 512 "$file" | tr -d -c '\000' | wc -c)" -eq 0 ]; then
            head -c 65536 "$file"; echo
        fi
    done
}
