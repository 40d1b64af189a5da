"""Checks and parses what callers pass: options, URLs, group filters and schedules."""
