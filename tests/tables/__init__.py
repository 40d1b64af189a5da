"""Frames, cursors and records as the input of `publish_many`, with the real libraries."""
