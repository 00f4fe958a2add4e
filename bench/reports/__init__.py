"""Results relative to etcd, their targets, and the pages that publish them."""
