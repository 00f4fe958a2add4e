# shellcheck shell=sh disable=SC2154
# Restarts and probes the static pods of Kubernetes on this host. Needs $api_manifest.

# Control planes that run in ordinary pods have other network namespaces.
control_plane_pids() {
    grep -l -x -E 'kube-(apiserver|controller|scheduler)' /proc/[0-9]*/comm 2> /dev/null | while IFS=/ read -r _ _ pid _; do
        if [ "$(readlink "/proc/$pid/ns/net")" = "$(readlink /proc/1/ns/net)" ]; then echo "$pid"; fi
    done
}

# The kubelet keeps the log of a container that has crashed.
has_api_server() {
    if [ ! -e "$api_manifest" ]; then return; fi
    control_plane_pids
    ls /var/log/pods/kube-system_kube-apiserver-*/kube-apiserver/*.log 2> /dev/null || :
}

# SIGTERM would let an API server continue its watches for a minute. The restart of the kubelet discards its own cache,
# and its delay for containers that have crashed. All other containers keep running.
restart_control_plane() {
    pids=$(control_plane_pids)
    for pid in $pids; do kill -9 "$pid" 2> /dev/null || :; done
    for pid in $pids; do
        while grep -qs . "/proc/$pid/cmdline"; do sleep 0.1; done
    done
    if command -v systemctl > /dev/null; then systemctl restart kubelet; else rc-service kubelet restart; fi
}

api_flag() { sed -n "s/^[^#]*--$1=\([^\"', ]*\).*/\1/p" "$api_manifest" | tail -n 1; }

# Prints `ok` if the API server is ready. Like the kubelet's probe, it does not verify the server. The certificate is
# for a server that refuses anonymous requests.
probe_api_server() {
    address=$(api_flag bind-address) port=$(api_flag secure-port)
    case $address in '' | 0.0.0.0 | ::) address=localhost ;; *:*) address=[$address] ;; esac
    url=https://$address:${port:-6443}
    cert=$(api_flag kubelet-client-certificate) key=$(api_flag kubelet-client-key)
    if command -v curl > /dev/null; then
        curl -gksS --noproxy '*' -m 10 ${cert:+--cert "$cert" --key "$key"} "$url/readyz"
    else
        kubectl --kubeconfig /dev/null --server "$url" --insecure-skip-tls-verify --request-timeout 10s \
            --client-certificate "$cert" --client-key "$key" get --raw /readyz
    fi 2>&1 < /dev/null || :
}
