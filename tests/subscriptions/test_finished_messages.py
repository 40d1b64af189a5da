"""An idle worker keeps nothing of the messages that it has finished."""

from __future__ import annotations

import gc
import logging
import weakref

import pytest

from rqfast import Dead, Retry
from tests.support.place import run, serving, until

OPTIONS = [{}, {"timeout": 600}, {"prefetch": 4}, {"run": 4}, {"batch": 4}, {"batch": 4, "run": 4}]
ERRORS = {"an error": ValueError, "Dead": lambda: Dead("no address"), "Retry": lambda: Retry(600)}


class Image:
    """A large local variable of a handler."""


@pytest.mark.parametrize("options", OPTIONS, ids=lambda options: "+".join(options) or "default")
@pytest.mark.parametrize("error", ERRORS)
@pytest.mark.parametrize("kind", ["plain", "async"])
def test_the_variables_of_a_failed_handler_can_be_freed(embedded_place, request, options, error, kind):
    # pytest would keep each record, and with it the traceback.
    logging.disable(logging.CRITICAL)
    request.addfinalizer(lambda: logging.disable(logging.NOTSET))
    worker, images = embedded_place.worker(), []

    def resize(event):
        image = Image()
        images.append(weakref.ref(image))
        raise ERRORS[error]()

    async def resize_async(event):
        resize(event)

    handler = resize if kind == "plain" else resize_async
    handler.__annotations__["event"] = list[int] if "batch" in options else int
    worker.subscriber(prefix="images/", backoff=600, **options)(handler)

    def are_freed():
        gc.collect()
        return all(image() is None for image in images)

    async def scenario():
        async with serving(worker):
            await worker.publish("images/1", 1)
            await until(lambda: images, "the handler")
            await until(are_freed, "its variables are freed")

    run(scenario())
