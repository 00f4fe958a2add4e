"""Follows each URL of the members, from the host that uses it, to the first link that fails.

check.py         the entry point, and the order of the links
nodes.py         what is known about each member, and the one reading of its host
addresses.py     names, addresses, listeners and connections
certificates.py  whether each side accepts the other's certificate
identity.py      whether the settings are the member's own, and fit the member list

All but the reading is pure. A link is broken only if the hosts prove it: whatever could not be read is left out.
"""
