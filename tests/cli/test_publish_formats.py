"""`rqfast publish` reads the exports of other programs, or names why it cannot."""

import gzip
import json
import subprocess
import sys
from pathlib import Path

import pytest

import rqfast
from tests.support.command import call

pytestmark = pytest.mark.usefixtures("folder")

ROWS = [{"g": "ä", "n": "007"}, {"g": "ä", "n": '],;"\\\r\n}\u2028'}]
CELL = '"],;""\\\r\n}\u2028"'
LINES = [json.dumps(row, ensure_ascii=False) for row in ROWS]
FORMS = {
    "lines": "\n".join(LINES),
    "lines with CR": "\r" + "\r\r".join(LINES),
    "array": json.dumps(ROWS),
    "indented array": json.dumps(ROWS, indent=2).replace("\n", "\r\n"),
    "indented objects": "\n".join(json.dumps(row, indent=2) for row in ROWS),
    "an array per page": "".join(f"[{line}]\n" for line in LINES),
    "csv": f"g,n\r\nä,007\r\nä,{CELL}\r\n",
    "tsv": f"g\tn\rä\t007\rä\t{CELL}",
    "spreadsheet": f"[Report], May;;;\nG;;;\n\n;g;n;\n;ä;007;\n;;;\n \n;ä;{CELL};\n",
    "spaces": f'"g", "n"\nä, 007\nä, {CELL}\n',
    "joined": f'g|n\nä|007\n\ufeff"g"|n\nä|{CELL}\n\x1a',
}


def publish(data, *options):
    data = data.encode() if isinstance(data, str) else data
    return call("publish", "--url", "q.db", "--create", "--group-field", "g", *options, stdin=data)


def stored(group="ä"):
    with rqfast.connect("q.db") as queue:
        return queue.peek(group, 1000)


def events():
    return [message.event for message in stored()]


@pytest.mark.parametrize("form", FORMS)
def test_each_form_in_each_encoding(form):
    text = FORMS[form]
    for data in (text.encode("utf-8-sig"), text.encode("utf-16-be"), gzip.compress(text.encode("utf-16"))):
        ran = publish(data)
        assert ran.status == 0 and ("the header is in line 4" in ran.err) == (form == "spreadsheet")
    assert events() == ROWS * 3


@pytest.mark.parametrize("form", FORMS)
def test_input_that_arrives_byte_by_byte(form, monkeypatch):
    whole = publish(FORMS[form], "--json").json[0]
    monkeypatch.setattr("rqfast.cli.publish.reading.source.BLOCK_SIZE", 1)
    assert publish(FORMS[form], "--json").json[0]["lines"] == whole["lines"]
    assert events() == ROWS * 2


@pytest.mark.parametrize(
    ("data", "line", "cause"),
    [
        (b"g,n\na,1\n\xe4,2\n", 3, "--encoding"),
        ("g,n\na,1".encode("utf-16")[:-1], 2, "--encoding"),
        ("g:n\na:1\n", 1, "--delimiter"),
        ("g,n;g\n", 1, "',' or ';'; pass --delimiter"),
        ("g,n,n\n", 1, "repeats n"),
        ('g,n\na,"1\n2"\na,1,5\n', 4, "must have 2 cells"),
        ("g,n\na\n", 2, "must have 2 cells"),
        ('g,n\na,"1\na,2\n', 2, "quote"),
        ("g,n\n,1\n", 2, "empty value"),
        ('[{"g":1},\n{"g":1,\n"n":NaN}]', 2, "NaN"),
        ('[{"g":1},\n{"g":1}', 2, "closing ]"),
        ('{"g":1}\n{\n"g":1}', 2, "--format json"),
        ('{"data":[{"g":1}]}', 1, "list inside an object"),
    ],
)
def test_a_refusal_names_the_line_and_the_cause(data, line, cause):
    for options in ([], ["--dry-run"]):
        ran = publish(data, *options)
        assert ran.status == 1 and ran.err.startswith(f"rqfast: line {line}") and cause in ran.err


def test_options_decide():
    assert publish(b":G:n\n0:\xe4:\x80\n", "--encoding", "cp1252", "--delimiter", ":", "--file", "-").ok
    assert publish("{n}\tg\n1\tä", "--format", "tsv").ok
    assert events() == [{"column 1": "0", "G": "ä", "n": "€"}, {"{n}": "1", "g": "ä"}]
    assert publish("", "--encoding", "hex").status == publish("", "--delimiter", ";;").status == 2


@pytest.mark.parametrize("end", ["\n", "\r", "\r\n\r\n"])
@pytest.mark.parametrize("cells", [['"open', "x", '27"'], ['"Best" shop', '"a"'], ['"', '"'], ['"open']])
def test_tsv_whose_quotes_are_text(cells, end):
    text = end.join(["g\tn", *(f"ä\t{cell}" for cell in cells)])
    for options in ([], ["--format", "tsv"]):
        ran = publish(text, *options)
        assert ran.status == 1 and "--no-quoting" in ran.err
    assert publish(text, "--no-quoting").ok
    assert [event["n"] for event in events()] == cells


def test_tsv_whose_quotes_enclose_cells():
    assert publish('g\tn\nä\t"a\tb\nc"\nä\t"a\nb"\t\nä\t"""Best"" shop"\nä\t27"\n').ok
    assert publish('g\tn\nä\t"a\nb\tc"\n', "--quoting").ok
    assert [event["n"] for event in events()] == ["a\tb\nc", "a\nb", '"Best" shop', '27"', "a\nb\tc"]


def test_no_quoting_applies_to_the_header():
    assert publish('"n\tg\n1\tä\n', "--no-quoting").ok
    assert events() == [{'"n': "1", "g": "ä"}]


@pytest.mark.parametrize(("skip", "expected"), [("0", "123n"), ("3", "23n")])
def test_a_repeated_header_sets_the_order(skip, expected):
    ran = publish("g,n\nä,1\nn,g\n2,ä\n,G, N\n,ä,3\nN,G\nn,ä\n", "--skip", skip, "--json")
    assert ran.json[0]["published"] == len(expected) and "line 3 repeats the header" in ran.err
    assert events() == [{"g": "ä", "n": n} for n in expected]


def test_a_last_row_of_totals(monkeypatch):
    monkeypatch.setattr("rqfast.cli.publish.reading.source.BLOCK_SIZE", 4)
    text = "g,n\nTotal,1\nä,2\nTotal,3\n\n"
    assert "line 4: the row looks like a footer" in publish(text, "--resume", "state").err
    assert len(stored("Total")) == 1
    assert publish(text, "--resume", "state", "--as-is").ok
    assert [one.event["n"] for one in stored("Total")] == ["1", "3"]


def test_an_array_keeps_its_digits():
    item = '{"g":"ä","n":[10.50,1E5,89490200001234567891]}'
    assert publish(f"[{item}]").ok
    assert stored()[0].raw == item


def as_array(numbers):
    return json.dumps([{"g": "ä" if n != "!" else "", "n": f"{n}\n"} for n in numbers], indent=1)


def as_csv(numbers):
    return "\ng;n\n" + "".join(f'{"ä" if n != "!" else ""};"{n}\n"\n' for n in numbers)


@pytest.mark.parametrize("write", [as_array, as_csv])
def test_resume_and_skip(write):
    resume = ["--resume", "state"]
    assert publish(write("12!4"), *resume).status == 1
    assert "have changed" in publish(write("1934"), *resume).err
    assert publish(write("1234"), *resume, "--dry-run", "--json").ok.json[0]["checked"] == 2
    assert publish(write("1234"), *resume).ok and publish(write("12345"), *resume).ok
    advice = publish(write("67!9")).err.split()[-2:]
    assert publish(write("6789"), *advice).ok
    assert [int(event["n"]) for event in events()] == list(range(1, 10))


@pytest.mark.parametrize("damage", [",", "ä,1,2"])
def test_a_file_of_many_chunks_continues_after_each_damage(damage, monkeypatch):
    monkeypatch.setattr("rqfast.cli.publish.reading.source.BLOCK_SIZE", 16)
    rows = [f"ä,{n}" for n in range(60)]
    for good in (5, 6, 23, 50, 60):
        Path("f").write_text("\n".join(["g,n", *rows[:good], damage + "x", *rows[good:]]), encoding="utf-8")
        assert f"line {good + 2}: " in publish("", "--file", "f", "--resume", "state").err
        assert [int(event["n"]) for event in events()] == list(range(good))


def test_a_dry_run_writes_nothing(folder):
    assert publish(FORMS["csv"], "--dry-run", "--resume", "s").ok.out == "Checked 2 messages. Nothing was published.\n"
    assert "line 2: group_id must have" in publish("g\n" + "x" * 2000, "--dry-run").err
    assert call("publish", "g", "1", "--dry-run").ok
    assert list(folder.iterdir()) == []


def test_keys_prefixes_and_duplicates():
    options = ["--key-field", "id", "--group-prefix", "shop/", "--if-waiting", "replace", "--json"]
    [result] = publish("G,ID,n\n7,01,a\n7,02,b\n7,01,c\n", *options).ok.json
    assert (result["published"], result["duplicates"]) == (2, 1)
    assert [(one.key, one.event["n"]) for one in stored("shop/7")] == [("01", "c"), ("02", "b")]
    whole = b'{"group_id":"a","event":1,"dedup_id":"x","delay":"1m"}\n' * 3
    assert call("publish", "--url", "q.db", stdin=whole).ok.out.endswith(" Found 2 duplicates.\n")


def test_times_and_rates():
    assert publish(LINES[0], "--delay", "5m", "--expires", "1h", "--rate", "1/h").ok
    [message] = stored()
    assert (message.due_at - message.published_at, message.expires_at - message.due_at) == pytest.approx((300, 3600))
    assert call("history", "--keep", "1w", "-u", "q.db", "--json").ok.json[0]["history_seconds"] == 604800
    assert call("history", "--keep", "7", "-u", "q.db").status == 2
    assert call("limits", "set", "a", "--rate", "100/m", "-u", "q.db").ok
    assert call("limits", "list", "-u", "q.db", "--json").ok.json[0]["rate"] == [100, 60]


def test_nesting():
    def nested(depth):
        return "[" * depth + "1" + "]" * depth

    for start, most, options in (
        ('{"g":1,"n":', 1023, ["--group-field", "g"]),
        ('{"group_id":"a","rank":1,"event":', 250, []),
    ):
        arguments = ["publish", "--url", "q.db", "--create", *options]
        assert call(*arguments, stdin=f"{start}{nested(most)}}}".encode()).ok
        assert "nested too deeply" in call(*arguments, stdin=f"{start}{nested(most + 10)}}}".encode()).err


CAPPED = """
import resource, sys
from tests.support.command import call
call("publish", "g", "1", "--url", "q.db", "--create")
cap = int(open("/proc/self/statm").read().split()[5]) * resource.getpagesize() + (250 << 20)
resource.setrlimit(resource.RLIMIT_DATA, (cap, cap))
for name in sys.argv[1:]:
    print(call("publish", "--url", "q.db", "--group-field", "g", "--file", name).err.strip())
"""


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="limits the memory")
def test_huge_records_under_a_cap_on_memory(monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[2]), prepend=":")
    files = {
        "line": (b'{"g":1}\n{"g":"', b"x"),
        "item": (b'[{"g":[', b"[],"),
        "envelope": (b'{"data":[', b"{},"),
        "brackets": (b"", b"["),
        "header": (b"", b"a,"),
        "quote": (b'g,n\na,"', b"x" * 99 + b"\n"),
    }
    for name, (start, unit) in files.items():
        Path(name).write_bytes(gzip.compress(start) + gzip.compress(unit * (2**20 // len(unit))) * 1000)
    Path("deep").write_bytes(b"[" * 10**6 + b"]" * 10**6)
    done = subprocess.run([sys.executable, "-c", CAPPED, *files, "deep"], capture_output=True, text=True, check=True)
    *large, deep = done.stdout.splitlines()
    assert ["at most 16 MiB" in line for line in large] == [True] * len(files), large
    assert "nested too deeply" in deep


@pytest.mark.slow
def test_the_largest_record():
    cell = "x" * (2**24 - len('{"g":"a","n":""}'))
    assert publish(f"g,n\na,{cell}\n", "--dry-run").ok
    assert "line 2: event must have at most" in publish(f"g,n\na,{cell}x\n", "--dry-run").err
