"""`manage.py rqfast_worker`: run tasks."""

from __future__ import annotations

import sys
from argparse import ArgumentError

from django.core.management.base import BaseCommand, CommandParser

from .....cli import main
from .....texts.redaction import hide_passwords


class Command(BaseCommand):
    """Runs `rqfast work` for a backend of the setting `TASKS`."""

    help = "Run tasks until SIGTERM or Ctrl-C. Further options are those of `rqfast work`, such as --processes 4."

    def add_arguments(self, parser: CommandParser) -> None:
        """Add the only option that `rqfast work` does not have."""
        parser.add_argument("--backend", action="append", help="Its alias in the setting TASKS. Defaults to 'default'.")

    def run_from_argv(self, argv: list[str]) -> None:
        """Pass unknown options on. Django calls this."""
        parser = self.create_parser(argv[0], argv[1])
        parser.called_from_command_line = True  # Otherwise a usage error is a traceback.
        parser.exit_on_error = False
        try:
            options, others = parser.parse_known_args(argv[2:])
        except ArgumentError as error:
            parser.error(hide_passwords(str(error), argv))
        backend, *more = set(options.backend or ["default"])
        if more:
            parser.error(f"--backend takes one value, got {len(more) + 1} different ones; start a worker for each")
        sys.argv = ["rqfast", "work", f"rqfast.adapters.django.worker:{backend}", *others]
        sys.exit(main())
