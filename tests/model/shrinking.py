"""Run a machine, and shorten a failing history by leaving out steps.

Hypothesis's own shrinker needs thousands of runs for this and gives up after five minutes, so its result depends on the
speed of the computer.
"""

from contextlib import closing
from functools import wraps
from itertools import combinations

from hypothesis import HealthCheck, Phase, settings, stateful


def rule(**strategies):
    """Like Hypothesis's `rule`, and record each call in the machine's `steps`."""

    def decorate(method):
        @wraps(method)
        def recorded(self, **arguments):
            self.steps.append((method, arguments))
            method(self, **arguments)

        return stateful.rule(**strategies)(recorded)

    return decorate


def run_machine(machine, **options):
    """Run random histories. The notes of a failure tell a short history that fails too."""
    chosen = settings(
        database=None,
        deadline=None,
        phases=[Phase.generate],
        report_multiple_bugs=False,
        suppress_health_check=list(HealthCheck),
        **options,
    )
    try:
        stateful.run_state_machine_as_test(machine, settings=chosen)
    except Exception as error:
        # Hypothesis runs the failing history last.
        raise shrink(machine, machine.steps, error) from None


def shrink(machine, steps, error):
    """Return the error of a history from which no step and no pair of steps can be left out."""
    while True:
        for left_out in omissions(len(steps)):
            fewer = [step for place, step in enumerate(steps) if place not in left_out]
            if type(failure(machine, fewer)) is type(error):
                steps = fewer
                break
        else:
            return failure(machine, steps) or error


def omissions(count):
    size = count
    while size := size // 2:
        yield from (range(start, start + size) for start in range(0, count, size))
    yield from combinations(range(count), 2)


def failure(machine, steps):
    """Return the error that these steps cause, or None."""
    state = machine()
    with closing(state.store):
        try:
            for method, arguments in steps:
                listed = ", ".join(f"{name}={value!r}" for name, value in arguments.items())
                state.told.append(f"state.{method.__name__}({listed})")
                method(state, **arguments)
                state.agrees()
        except Exception as error:
            error.__notes__ = state.told
            return error
    return None
