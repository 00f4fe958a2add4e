"""Members that systemd runs."""
