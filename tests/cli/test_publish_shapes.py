"""For a JSON object that holds many records, `rqfast publish` gives advice that works."""

import json
import re
import shutil
import subprocess

import pytest

import rqfast
from tests.support.command import SECONDS, call

ANN, BOB = {"g": "a", "n": 1}, {"g": "a", "n": 2}
KEYED = {"4711": ANN, "4712": BOB}
WITH_IDS = [{"id": "4711", **ANN}, {"id": "4712", **BOB}]


def publish(text, *options):
    return call("publish", "-u", "q.db", "--create", *options, stdin=text.encode())


def follow(error, text):
    """Run the last command of jq that the error names."""
    if shutil.which("jq") is None:
        pytest.skip("jq is not installed")
    program = re.findall(r"jq -c '([^']*)'", error)[-1]
    ran = subprocess.run(["jq", "-c", program], input=text, capture_output=True, text=True, check=True, timeout=SECONDS)
    return ran.stdout


def events():
    with rqfast.connect("q.db") as queue:
        return [message.event for message in queue.peek("a")]


@pytest.mark.parametrize("indent", [None, 2])
@pytest.mark.parametrize(
    ("value", "records"),
    [
        (KEYED, WITH_IDS),
        ({"4711": ANN}, WITH_IDS[:1]),
        ({"secret": ANN, "bob": BOB}, [{"id": "secret", **ANN}, {"id": "bob", **BOB}]),
        ({"4711": {"id": 7, **ANN}}, [{"id_": "4711", "id": 7, **ANN}]),
        ({"4711": [ANN], "4712": [BOB]}, WITH_IDS),
        ({"links": [{"next": None}], "the orders": [ANN, BOB]}, [ANN, BOB]),
        ({"result": {"items": [ANN, BOB]}}, [ANN, BOB]),
        ({"count": 2, "data": KEYED}, WITH_IDS),
        ({"g": {"4711": "a", "4712": "a"}, "n": {"4711": 1, "4712": 2}}, [ANN, BOB]),
        ({"g": ["a", "a"], "n": [1, 2]}, [ANN, BOB]),
    ],
)
def test_the_advice_works(value, records, indent):
    text = json.dumps(value, indent=indent)
    ran = publish(text, "--group-field", "g")
    assert ran.status == 1 and ran.err.endswith(", and publish the output; nothing was published\n")
    assert "471" not in ran.err and "secret" not in ran.err
    assert publish(follow(ran.err, text), "--group-field", "g").ok
    assert events() == records


def test_whole_messages_that_are_keyed_by_ids():
    text = json.dumps({"4711": {"group_id": "a", "event": 1}})
    assert publish(follow(publish(text).err, text)).ok
    assert events() == [1]


@pytest.mark.parametrize("size", [(16 << 20) + (200 << 10), 20 << 20])
def test_an_object_that_is_too_large_for_a_record(size):
    ran = publish(json.dumps(KEYED | {"4713": {"note": "x" * size}}), "--group-field", "g")
    assert ran.status == 1 and "16 MiB" in ran.err
    assert publish(follow(ran.err, json.dumps(KEYED)), "--group-field", "g").ok
    assert events() == WITH_IDS


def test_a_table_that_pandas_has_split():
    ran = publish('{"columns":["g"],"index":[0],"data":[["a"]]}', "--group-field", "g")
    assert ran.status == 1 and 'orient="records"' in ran.err


@pytest.mark.parametrize(
    ("value", "field", "error"),
    [
        ({"repo": {"id": 1}, "actor": {"name": "x"}}, "g", "its fields are repo, actor; nothing"),
        ({"order": ANN}, "g", "its fields are order; nothing"),
        ({"items": {"4711": 3}}, "items.sku", "'items' looks keyed by ids; nothing"),
    ],
)
def test_a_single_record_gets_no_such_advice(value, field, error):
    assert error in publish(json.dumps(value), "--group-field", field).err
