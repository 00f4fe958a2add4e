"""Kubernetes' objects among the keys: their kinds, their owners, and the order in which they are restored."""
