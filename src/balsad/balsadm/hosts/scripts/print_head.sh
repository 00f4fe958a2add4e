#!/bin/sh
# Restores one member of an etcd cluster. Run it as root on the member's host, with its archive beside it:
#   sh NAME.sh stop      on every host; then, when all of them have stopped,
#   sh NAME.sh start     on every host
# Nothing is deleted: the old data is moved aside. It may be run again, wherever it was interrupted.
set -eu
umask 022
cd "$(dirname "$0")"
