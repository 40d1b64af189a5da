"""Converts payloads to the type of a handler's annotation."""
