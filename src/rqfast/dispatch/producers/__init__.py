"""The streams of `publish_many`, `publish_soon` and `ack_soon`."""
