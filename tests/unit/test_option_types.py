"""The types that editors read have all options that work."""

import inspect

from rqfast import Subscription, Worker
from rqfast.transport.types import WorkerOptions
from rqfast.worker.subscription import SubscriptionOptions
from rqfast.worker.worker import TRANSPORT_OPTIONS


def test_the_options_of_a_subscription():
    assert SubscriptionOptions.__optional_keys__ == set(inspect.signature(Subscription).parameters) - {
        "source",
        "handler",
    }


def test_the_options_of_a_worker():
    assert WorkerOptions.__optional_keys__ == TRANSPORT_OPTIONS - set(inspect.signature(Worker).parameters)
