"""The functions of `get`, `ls`, `diff`, `history` and `rollback`."""
