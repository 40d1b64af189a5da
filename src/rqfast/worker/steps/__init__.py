"""The steps, sleeps and effects of a handler."""
