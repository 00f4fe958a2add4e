"""What every other package of balsadm uses: errors and findings, private files, times, sizes and shell quoting."""
