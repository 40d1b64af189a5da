"""Claims that wait for a message, and leases that wait for a caller."""
