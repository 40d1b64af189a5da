"""Numbers the requests of a client, so that each is applied once and in order."""
