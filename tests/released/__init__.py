"""Programs that were written for an earlier release keep working."""
