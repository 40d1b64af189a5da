"""Calls the handlers."""
