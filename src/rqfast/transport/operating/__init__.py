"""The calls and reads of operators: pause, purge, replay, backlogs and dead letters."""
