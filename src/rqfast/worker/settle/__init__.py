"""Decides, saves and reports the outcomes of messages."""
