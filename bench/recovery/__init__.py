"""Repairs by balsadm, beside the same repairs by a script."""
