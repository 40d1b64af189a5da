"""`rqfast subscriptions`: list the subscriptions of a queue and what waits for them."""

from dataclasses import asdict

from ..texts.text import age
from ..transport.operating.backlogs import SubscriptionStats, count_backlogs
from ..transport.operating.operator_api import OperatorApi
from ..transport.operating.subscriptions import read_subscriptions
from .common.console import Column, print_list, print_text
from .common.database import is_closed_file, name_of, open_queue, open_to_read
from .common.options import Json, Queue, Url
from .common.text import suggest_command


def _state(one: SubscriptionStats) -> str:
    return "paused" if one.paused else "active" if one.workers else "no worker"


def _number(value: int | None) -> str:
    return "-" if value is None else f"{value:,}"


COLUMNS = (
    Column("subscription", lambda one: one.name, narrow="fold"),
    Column("state", _state),
    Column("workers", lambda one: _number(one.workers), right=True),
    Column("groups", lambda one: _number(one.groups), right=True, narrow="drop"),
    Column("backlog", lambda one: _number(one.backlog), right=True),
    Column("oldest", lambda one: "-" if one.oldest_age is None else age(one.oldest_age), right=True),
    Column("dead", lambda one: _number(one.dead), right=True),
    Column("serves", lambda one: "; ".join(one.serves) or "not seen in this queue", narrow="fold"),
)


def subscriptions(url: Url = None, queue: Queue = None, json: Json = False) -> None:
    """List the subscriptions of a queue, with their live workers, backlog and dead letters.

    The backlog is all messages of the groups that a subscription serves. A subscription stays in the list for a week
    after its last worker has ended, and as long as it is paused.
    """
    # Operators check their pauses before they start new workers. Upgrading a closed file stops no running process.
    with (open_queue if is_closed_file(url) else open_to_read)(url, queue) as transport:
        queue = name_of(transport)
        found = count_backlogs(transport, read_subscriptions(transport, all_pauses=True))
        is_paused = OperatorApi(transport).settings().is_paused
    print_list(json, found, asdict, COLUMNS, empty="No worker has reported a subscription.")
    if is_paused and not json:
        print_text(f"The whole queue is paused. To resume it: {suggest_command(queue, 'resume')}")
