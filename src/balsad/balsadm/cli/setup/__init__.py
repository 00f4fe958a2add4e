"""The functions of `demo`, `cluster`, `completion` and `version`."""
