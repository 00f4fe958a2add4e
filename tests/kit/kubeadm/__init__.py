"""Three stacked control planes, made by the real `kubeadm init` and `kubeadm join`, and Kubernetes as their judge."""
