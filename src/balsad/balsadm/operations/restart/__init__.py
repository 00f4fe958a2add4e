"""`balsadm restart`: the simplest use of the rolling engine."""
