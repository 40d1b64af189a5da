"""What a worker does from its start to its stop, next to its claim loops."""
