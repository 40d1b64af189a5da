"""Where messages come from: the queue, or a user table."""
