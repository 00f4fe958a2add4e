"""What a command prints: text or JSON, columns, progress, and escaping for terminals."""
