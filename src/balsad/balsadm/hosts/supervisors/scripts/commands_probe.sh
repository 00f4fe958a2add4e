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

flag_lines() {
    for file; do
        if [ -f "$file" ]; then grep -I -e -file -e -urls "$file" | head -c 65536; fi
    done
}
