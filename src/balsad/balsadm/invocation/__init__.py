"""One invocation of balsadm, for the front ends: its flags, output and session, and its child commands."""
