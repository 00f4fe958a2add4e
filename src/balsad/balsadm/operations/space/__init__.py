"""`recover space`: compacts and defragments a full database. Start at operation.py."""
