"""The threads behind blocking calls."""
