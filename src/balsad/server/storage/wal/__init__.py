"""Write-ahead log in etcd's format: write, read, repair, purge."""
