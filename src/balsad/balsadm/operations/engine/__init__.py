"""The runner that every operation uses: confirmation, locks, the journal and rolling changes."""
