# shellcheck shell=sh
# For a member with a start command. Needs commands.sh.

start_etcd() { run_start_command; }
