"""The functions of `certs`, `member`, `restart`, `upgrade` and `cluster create`."""
