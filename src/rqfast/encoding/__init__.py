"""Writes the objects of users as JSON, and refuses to pickle those that belong to one process."""
