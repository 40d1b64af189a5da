"""Run one round: `python -m bench.programs MODULE FUNCTION JOB OPTIONS`. The last two are JSON."""

import asyncio
import importlib
import json
import sys

from .job import Job

module, function, arguments, options = sys.argv[1:]
job = Job(*json.loads(arguments))
if coroutine := getattr(importlib.import_module(module), function)(job, **json.loads(options)):
    asyncio.run(coroutine)
job.report()
