"""Members that the kubelet runs as static pods."""
