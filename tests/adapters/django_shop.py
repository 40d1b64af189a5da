"""Publishes the query sets of a small shop. It runs in its own process, because it needs its own settings."""

import asyncio
import json
from decimal import Decimal

import django
from django.conf import settings
from django.db import connection, models
from django.forms.utils import ErrorList
from django.http import QueryDict

import rqfast

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}})
django.setup()


class State(models.TextChoices):
    OPEN = "open", "Still open"


class Customer(models.Model):
    class Meta:
        app_label = "shop"


class Order(models.Model):
    customer = models.ForeignKey(Customer, models.CASCADE)
    total = models.DecimalField(max_digits=6, decimal_places=2)
    state = models.CharField(choices=State, default=State.OPEN)
    invoice = models.FileField()

    class Meta:
        app_label = "shop"


class Traced(rqfast.Hooks):
    def publishing(self, sending):
        sending.headers["trace"] = "1"


QUERIES = {
    "models": Order.objects.all(),
    "values": Order.objects.values(),
    "named": Order.objects.values_list(named=True),
}


def publish(source, **options):
    with rqfast.connect(":memory:", hooks=[Traced()]) as queue:
        queue.publish_many(source, **options)
        return [one.event for group in queue.groups() for one in queue.peek(group.group_id)]


async def publish_async(source, **options):
    async with rqfast.connect_async(":memory:", hooks=[Traced()]) as queue:
        try:
            await queue.publish_many(source, **options)
        except rqfast.PublishIncomplete as error:
            return str(error)
        return [one.event for group in await queue.groups() for one in await queue.peek(group.group_id)]


def main():
    with connection.schema_editor() as editor:
        editor.create_model(Customer)
        editor.create_model(Order)
    order = Order.objects.create(customer=Customer.objects.create(id=7), total=Decimal("1.10"), invoice="a.pdf")
    orders = {"created": publish([("g", order)]), "deferred": publish(Order.objects.only("id"), group="pk")}
    pairs = []
    for atomic in (False, True):
        options = {"group": "customer_id", "atomic": atomic}
        for name, query in QUERIES.items():
            orders[f"{name} {atomic=}"] = publish(query.all(), **options)
            orders[f"{name} iterator {atomic=}"] = publish(query.iterator(), **options)
            orders[f"{name} async {atomic=}"] = asyncio.run(publish_async(query.all(), **options))
            orders[f"{name} aiterator {atomic=}"] = asyncio.run(publish_async(query.aiterator(), **options))
        query = Order.objects.values_list("state", "total")
        pairs += publish(query.all(), atomic=atomic) + asyncio.run(publish_async(query.all(), atomic=atomic))
    refusal = asyncio.run(publish_async(Order.objects.defer("total"), group="id"))
    containers = publish([("g", QueryDict("a=1&a=2")), ("g", ErrorList(["too long"]))])
    print(json.dumps({"orders": orders, "pairs": pairs, "refusal": refusal, "containers": containers}))


if __name__ == "__main__":
    main()
