# shellcheck shell=sh
# For a member with a stop command. Needs commands.sh.

stop_etcd() { run_stop_command; }
