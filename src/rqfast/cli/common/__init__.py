"""The helpers that several commands share. They import no command."""
