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
    for file in "$manifests"/* "${manifests%/*}"/*.stopped; do
        if [ -f "$file" ] && { [ ! -r "$file" ] || grep -q -e etcd -e balsad "$file"; }; then
            section manifest "$file"; show "$file"
        fi
    done
    if [ -z "$kubelet" ] && [ -d "$manifests" ]; then
        section kubelet; systemctl show -p LoadState -p ActiveState kubelet
    fi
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
