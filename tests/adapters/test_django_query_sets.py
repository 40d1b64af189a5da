"""The query sets and models of Django go in, blocking and async."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

pytest.importorskip("django.tasks", reason="Django 6 is not installed")

ORDER = {"id": 1, "customer_id": 7, "total": "1.10", "state": "open", "invoice": "a.pdf"}


@pytest.fixture(scope="module")
def published(tmp_path_factory):
    command = [sys.executable, Path(__file__).with_name("django_shop.py")]
    return json.loads(subprocess.check_output(command, cwd=tmp_path_factory.mktemp("shop")))


def test_each_form_of_a_query_gives_the_same_event(published):
    orders = published["orders"]
    assert len(orders) == 26 and orders == {name: [ORDER] for name in orders}


def test_a_query_set_can_have_groups_and_events(published):
    assert published["pairs"] == ["1.10"] * 4


def test_a_deferred_field_is_refused_in_an_event_loop(published):
    assert "row 0: event cannot be stored as JSON: reading the field 'total' of Order" in published["refusal"]


def test_the_containers_of_django_keep_their_items(published):
    assert published["containers"] == [{"a": ["1", "2"]}, ["too long"]]
