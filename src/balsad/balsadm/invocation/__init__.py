"""One invocation of balsadm, for the front ends: its flags, output and session, and its child commands.

Steps that need all of these are here too, such as the installation of a job.
"""
