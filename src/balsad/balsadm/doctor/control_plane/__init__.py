"""Whether Kubernetes works on this machine once its etcd does. It changes nothing, and prints kubeadm's commands.

check.py             the order of the checks, and the checks of the manifests
causes.py            a lost address and expired certificates, which only the operator may repair
empty_store.py       a member that has started an empty cluster behind a load balancer
readiness.py         the wait for the API server
kubeadm_files.py     reads manifests, kubeconfigs and certificates
kubeadm_commands.py  builds the commands that are printed
"""
