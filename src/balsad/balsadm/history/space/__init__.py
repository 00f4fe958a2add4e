"""Space usage by key prefix, for `du` and for the advice about a full database."""
