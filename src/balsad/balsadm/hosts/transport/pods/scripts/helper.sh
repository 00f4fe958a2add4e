# shellcheck shell=sh
# The main process of a helper pod. It ends by itself after a day, in case balsadm's machine is lost.

idle() {
    for tool in awk cat cp cut date dd df du find flock grep gzip id ln mkdir mv od readlink rm stat sync tar touch wc; do
        command -v "$tool" > /dev/null || { echo "$tool is missing"; exit 1; }
    done
    trap exit TERM
    sleep 86400 &
    wait
}
