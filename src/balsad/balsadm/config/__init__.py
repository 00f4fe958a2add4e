"""The cluster file: reading, validation and verified edits."""
