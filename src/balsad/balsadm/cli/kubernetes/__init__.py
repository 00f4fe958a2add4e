"""The functions of `k8s`."""
