"""The survey: what a cluster's members, hosts and copies show, and the situation that follows. Changes nothing."""
