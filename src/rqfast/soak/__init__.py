"""The soak tool and the demo: several processes use a queue, some are killed, and all calls are checked afterwards.

plan.py            what a run does
run.py             the phases of a run: load, drain, check
processes.py       starts, kills and stops the processes
clients.py         what the processes do: publish, claim and settle, subscribe
bulk.py            the bulk producers: publish_soon, publish_many of a generator, and resume=
recorder.py        makes calls and records them
journal.py         the records
timelines.py       from calls to the history of each message
checker.py         checks the history against the rules; order.py and bulk_rules.py have some of them
coverage.py        measures what the run covered
report.py          the summary and the report
flights.py         the messages of the demo
faults.py          faults that other programs report, and wrong clocks
"""
