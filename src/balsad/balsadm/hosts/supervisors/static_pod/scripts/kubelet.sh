# shellcheck shell=sh disable=SC2015
# Asks the kubelet and its container runtime. Sets $manifests to the directory of the static pods.

kubelet=$(grep -l -x kubelet /proc/[0-9]*/comm 2> /dev/null | head -n 1)
kubelet_process() { echo "${kubelet%/*}"; }
kubelet_flag() { tr '\0' '\n' < "${kubelet%/*}/cmdline" | sed -n -e "s/^--$1=//p" -e "/^--$1\$/{n;p;}" | tail -n 1; }
kubelet_setting() {
    if [ -z "$kubelet" ]; then return; fi
    kubelet_flag "$1" | grep . ||
        sed -n "s/^[ \"]*$2[\" ]*:[ \"']*\([^\"', ]*\).*/\1/p" "$(kubelet_flag config)" 2> /dev/null || :
}
manifests=$(kubelet_setting pod-manifest-path staticPodPath)
manifests=${manifests%/}
manifests=${manifests:-/etc/kubernetes/manifests}

probe_manifests() {
    section manifests; echo "$manifests"
    if is_denied "$manifests"; then section denied "$manifests"; fi
    has_member=''
    for file in "$manifests"/* "${manifests%/*}"/*.stopped; do
        if [ -f "$file" ] && { [ ! -r "$file" ] || grep -q -e etcd -e balsad "$file"; }; then
            section manifest "$file"; show "$file"
            if grep -q -e -peer-urls "$file"; then has_member=yes; fi
        fi
    done
    if [ -z "$has_member" ] && [ -d "${manifests%/*}" ]; then probe_moved_manifests; fi
    if [ -z "$kubelet" ] && [ -d "$manifests" ]; then
        section kubelet; systemctl show -p LoadState -p ActiveState kubelet
    fi
}

# Where operators put a manifest to stop its pod. The kubelet would run it as root, so no other user's file counts.
probe_moved_manifests() {
    parent=${manifests%/*}
    if [ -f "$parent/pki/etcd/server.crt" ] || [ -f "$parent/ssl/etcd/server.crt" ]; then
        if [ -d /var/lib/etcd/member ]; then section kubeadm-data; fi
    fi
    for file in "$parent"/*etcd* "$parent"/*/*etcd* "$manifests"/.*etcd* "$manifests"/*/*etcd* \
        ~root/etcd*.y*ml* ~root/*/etcd*.y*ml* /tmp/etcd*.y*ml* /tmp/*/etcd*.y*ml*; do
        case $file in *.before-* | *[![:print:]]*) continue ;; esac
        if [ -L "$file" ] || [ ! -f "$file" ] || [ ! -O "$file" ] || [ ! -O "${file%/*}" ] || [ -L "${file%/*}" ]; then
            continue
        fi
        if head -c 65536 "$file" | grep -q '^ *containers:'; then section moved-manifest "$file"; stat -c %Z "$file"; fi
    done
}

has_image() {
    image=$1
    endpoint=$(kubelet_setting container-runtime-endpoint containerRuntimeEndpoint)
    if command -v crictl; then crictl ${endpoint:+-r "$endpoint"} inspecti "$image"
    elif [ "${endpoint#*docker}" != "$endpoint" ]; then docker image inspect "$image"
    else
        ctr ${endpoint:+-a "${endpoint#unix://}"} -n k8s.io images ls -q |
            grep -F -x -e "$image" -e "docker.io/$image" -e "docker.io/library/$image" -e "${image%:*@*}@${image#*@}"
    fi > /dev/null 2>&1 && echo present || :
}

# PREFIX CONTAINER. The newest log comes first.
container_logs() { ls -t "/var/log/pods/$1"*/"$2"/*.log 2> /dev/null || :; }

# LOG SECONDS PATTERN. Prints nothing unless the run began within that time. The kubelet counts a reboot as a restart,
# so the run must also have begun well after the boot.
recent_run() {
    began=$(head -n 1 "$1" 2> /dev/null | cut -d ' ' -f 1 | grep .) && began=$(date -d "$began" +%s) || return 0
    age=$(($(date +%s) - began))
    if [ "$age" -lt "$2" ] && [ $((age + 180)) -lt "$(cut -d . -f 1 /proc/uptime)" ]; then
        grep -a -E "$3" "$1" | tail -n 1000
    fi
}
