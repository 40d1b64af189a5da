"""Decides how many messages a subscription claims, and which of them may wait for a slot."""
