"""Storage: the write-ahead log, .snap files, and the db, a bbolt file with batched writes."""
