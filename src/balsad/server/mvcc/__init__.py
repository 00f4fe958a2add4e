"""The multi-version store: every write makes a revision, which can be read and watched until it is compacted."""
