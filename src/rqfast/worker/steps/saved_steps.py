"""Reads and saves the steps of one delivery."""

from __future__ import annotations

from typing import Any

from ..._core import load_json
from ...errors import InvalidMessage, LeaseLost, StatementError
from ...transport.operations import STEP_ADD
from ..delivery import Delivery
from .effects import StepEffects


async def saved_results(delivery: Delivery) -> dict[str, Any]:
    """Return the results that this attempt and earlier ones have saved, by name."""
    if delivery.progress.saved is None:
        # Even a first attempt can find some, because a sleep and a stopped worker do not count.
        steps = await delivery.call_queue("read the steps", lambda: delivery.source.steps(delivery.message))
        if delivery.progress.saved is None:
            delivery.progress.saved = {name: step.result for name, step in steps.items()}
    return delivery.progress.saved


async def save_step(delivery: Delivery, step: StepEffects, result: Any) -> None:
    """Commit the result and the effects of a step, however long that takes. `saved_results` then has the result.

    Raises:
        TypeError, InvalidMessage: the result or a message of the step can never be saved.
        LeaseLost: another worker may have the message now.
    """
    try:
        stored = load_json(delivery.source.encode_step(step.name, result))
        result = await delivery.call_queue(f"save step {step.name!r}", lambda: _commit(delivery, step, stored))
    except LeaseLost:
        delivery.lease_lost = True
        raise
    except (TypeError, InvalidMessage) as error:
        delivery.progress.unsavable[step.name] = error
        raise
    delivery.progress.unsavable.pop(step.name, None)
    delivery.progress.steps[step.name] = (await saved_results(delivery))[step.name] = result


async def _commit(delivery: Delivery, step: StepEffects, result: Any) -> Any:
    source, message = delivery.source, delivery.message
    try:
        await source.save_step(message, step.name, result, step.publish, step.statements)
    except StatementError as error:
        if error.statement != STEP_ADD or "UNIQUE" not in error.text:
            raise
        # An earlier try, whose outcome was unknown, has committed.
        saved = (await source.steps(message)).get(step.name)
        if saved is None:
            raise LeaseLost(message.seq, message.group_id, "extend") from error
        return saved.result
    return result
