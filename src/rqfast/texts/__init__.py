"""Texts for people: errors, log lines, units, and URLs without their passwords."""
