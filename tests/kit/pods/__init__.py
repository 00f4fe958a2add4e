"""etcd in StatefulSets, on a real one-node Kubernetes.

node/, kubernetes.py   the node, and its API for code that runs on it
shapes/, hook/         stand-ins for three common charts
simulated_nodes.py     further Node objects, without a kubelet
images.py              the images that the node does not build itself
cluster.py             one StatefulSet in its own namespace, with its faults and balsadm
"""
