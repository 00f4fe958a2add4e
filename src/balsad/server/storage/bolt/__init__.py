"""bbolt's file format: one file, copy-on-write pages, one writer, pinned readers."""
