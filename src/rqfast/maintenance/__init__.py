"""Works on a whole database without opening a queue: backups, compaction and schemas."""
