"""The functions of `recover` and `restore`."""
