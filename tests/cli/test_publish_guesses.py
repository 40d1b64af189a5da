"""A guess of `rqfast publish` about CSV never drops a row, and a row that looks wrong is a bad record."""

import csv
import io
import json
import random
from pathlib import Path

import pytest

import rqfast
from tests.support.command import call
from tests.support.selection import size

pytestmark = pytest.mark.usefixtures("folder")


def publish(text, *options):
    """Return the result of the command, and the events that it has stored."""
    ran = call("publish", "-u", "q.db", "--create", "--group-field", "user", *options, stdin=text.encode())
    with rqfast.connect("q.db") as queue:
        messages = [one for group in queue.groups(limit=5000) for one in queue.peek(group.group_id, 5000)]
        queue.purge(everything=True)
    return ran, [one.event for one in sorted(messages, key=lambda one: one.seq)]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(size(10, 100)))
def test_files_of_csv_writer(seed):
    dice = random.Random(seed)

    def cell():
        words = dice.choices(["user", "User", "roles", "ann", "7", '"', "é x", "{", "#"], k=dice.randint(1, 4))
        return dice.choice([",", ";", "\t", "|", ", ", "\n", "\r\n"]).join(words)

    for _ in range(30):
        names = ["user", *dice.sample(["roles", "id", "a b"], dice.randrange(4))]
        dice.shuffle(names)
        rows = [{name: cell() for name in names} for _ in range(dice.randint(1, 6))]
        rows = [row for row in rows if sorted(map(str.lower, row.values())) != sorted(names) or len(names) == 1]
        delimiter = dice.choice(",;\t|") if len(names) > 1 else ","
        file = io.StringIO()
        quoting = dice.choice([csv.QUOTE_MINIMAL, csv.QUOTE_MINIMAL, csv.QUOTE_ALL])
        writer = csv.DictWriter(file, names, delimiter=delimiter, quoting=quoting)
        writer.writeheader()
        writer.writerows(rows)
        ran, events = publish(file.getvalue())
        if ran.status:
            # Only one column, or quotes in TSV, allow a second reading.
            assert "--delimiter" in ran.err if len(names) == 1 else delimiter == "\t" and "--quoting" in ran.err, (
                ran.err,
                file.getvalue(),
            )
            ran, events = publish(file.getvalue(), "--delimiter", delimiter, "--quoting")
        assert (ran.status, events) == (0, rows), file.getvalue()


@pytest.mark.parametrize(
    ("text", "users"),
    [
        ("user,roles\nann,admin\ncy,admin;user;editor\n", ["ann", "cy"]),
        ("user,roles\nann,a;user;b\ncy,c;d;e\n", ["ann", "cy"]),
        ('user,note\nann,"a\nuser,b,c\nd,e,f"\n', ["ann"]),
        ("user\nann\na;user;b\n", ["ann", "a;user;b"]),
        ('doc\tuser\n{"a":1}\tann\n', ["ann"]),
        ("User\nuser,n\nann,1\n", ["ann"]),
        ("User,all\nDate,today\n\nuser,n,m\nann,1,2\n", ["ann"]),
        ("Exported May 1, 2026\nuser,n\nann,1\n", ["ann"]),
    ],
)
def test_the_header(text, users):
    ran, events = publish(text)
    assert ran.status == 0 and [event["user"] for event in events] == users


def test_the_header_has_all_named_columns():
    assert publish("user,all,today\nuser,id\nann,1\n", "--key-field", "id")[1] == [{"user": "ann", "id": "1"}]


@pytest.mark.parametrize(
    ("text", "option", "value"),
    [
        ("user\nuser;n\nann;1\n", "--delimiter", "';'"),
        ("name,role\nann,admin\nbob,user\ncy,guest\n", "--skip", "2"),
        ("name,roles\nann,admin\nbob,a;user;b\ncy,c;d;e\n", "--skip", "2"),
        ("user,role\nann,admin\nbob,user,x\ncy,guest,y\n", "--skip", "2"),
    ],
)
def test_two_readings_are_refused_and_the_option_decides(text, option, value):
    ran, events = publish(text)
    assert (ran.status, events) == (1, []) and f"{option} {value}" in ran.err
    ran, events = publish(text, option, value.strip("'"))
    assert (ran.status, len(events)) == (0, 1)


def test_a_header_that_fits_two_delimiters_is_refused():
    text = "user,note;user\nann,a;bob\n"
    ran, events = publish(text)
    assert (ran.status, events) == (1, []) and "the delimiter can be ',' or ';'; pass --delimiter" in ran.err
    assert publish(text, "--delimiter", ",")[1] == [{"user": "ann", "note;user": "a;bob"}]


def test_a_repeated_header_is_reported_once():
    ran, events = publish("user,n\nann,1\nuser,n\nbob,2\nuser,n\n")
    assert len(events) == 2 and ran.err == "rqfast: line 3 repeats the header; such lines are not published\n"


CODES = "user,action,amount\nA-1,Buy,5.00\nA-2,Sell,7.00\n"
NAMES = "user,action,amount\nAnn Lee,Buy,5\nBob,Sell,7\nCy,Buy,1.50\n"
MANY = "user,action,amount\n" + "".join(f"Ann Lee,Buy,{n % 9}\n" for n in range(3000))


@pytest.mark.parametrize(
    ("body", "footer"),
    [
        (CODES, "Transactions Total,,12.00\n"),
        (CODES, "Note: the figures are preliminary.,,\n"),
        (CODES, "合計,,12.00\n\nSource: the bank,,\n"),
        (CODES, "Total,,12.00\n"),
        (CODES, "Summe,,12.00"),
        ("user,item,n,unit\nann,tea,10,EUR\nbob,jam,20,EUR\ncy,jam,35,EUR\n", "Summe,,65,EUR\n"),
        (NAMES, 'Alle Konten,alle,"13,50 €"\n'),
        (NAMES, "Confidential,,\n"),
        ("user,note\nann,x\nbob,y\n", "Source: the bank,\n"),
        ("user,amount\n7,1\n8,2\n", "Average,1.5\n"),
        ("user\tamount\nann\t1\n", " Grand Total: \t1\n"),
        (MANY, 'All Users,,"11,991"\n'),
    ],
    ids=lambda text: text[-30:],
)
@pytest.mark.parametrize("options", [(), ("--format", "csv")], ids=["recognized", "named"])
def test_a_footer_is_a_bad_record(body, footer, options):
    good = body.count("\n") - 1
    lines = [number for number, line in enumerate(footer.splitlines(), good + 2) if line]
    ran, events = publish(body + footer, *options)
    assert (ran.status, len(events)) == (1, good)
    assert ran.err.startswith(f"rqfast: line {lines[0]}: the row looks like a footer") and "--as-is" in ran.err
    ran, events = publish(body + footer, *options, "--reject", "bad")
    assert (ran.status, len(events), rejected_lines()) == (0, good, lines)
    ran, events = publish(body + footer, *options, "--as-is")
    assert ran.ok and len(events) == good + len(lines)


def rejected_lines():
    return [json.loads(line)["line"] for line in Path("bad").read_bytes().splitlines()]


@pytest.mark.parametrize("block", [1, 40, 1 << 20])
def test_only_the_last_rows_are_a_footer_however_the_input_arrives(monkeypatch, block):
    monkeypatch.setattr("rqfast.cli.publish.reading.source.BLOCK_SIZE", block)
    rows = "".join(f"A-{number},Buy,1\n" for number in range(12))
    text = f"{CODES}Total,Buy,0\n{rows}Summe,,24\nprinted today\nSource: the bank,,\n"
    ran, events = publish(text, "--reject", "bad")
    assert (ran.status, len(events), rejected_lines()) == (0, 15, [17, 18, 19])


def test_a_dry_run_refuses_a_footer():
    ran, _ = publish(CODES + "Summe,,12.00\n", "--dry-run")
    assert ran.status == 1 and "line 4: the row looks like a footer" in ran.err


@pytest.mark.parametrize(
    "text",
    [
        CODES + "A-3,,9.00\n",
        CODES + "A-3,Buy,12.00\n",
        CODES + "A-3,,12.00\n",
        CODES + "A-3b,,\n",
        CODES + "A-1,,\n",
        CODES + "Walk in,Buy,3.00\n",
        NAMES + "Dee Dee Lee,,2\n",
        "user,note\nann,x\nbob,y\ncy,\n",
        "user,note\nann,x\nbob,y\nMary-Ann O'Neil Jr.,\n",
        "user,note\nann@a.org,x\nbob@a.org,y\ncy.lee@b.co.uk,\n",
        "user,item\n7,tea\n8,jam\nguest,milk\n",
        "user,n\nann,1\nbob,2\ncy,3\n",
        "user,note,n\nann,x,1\nbob,y,2\ncy,,3\n",
        "user,order,note,n\nann,A-1,x,1\nbob,A-2,y,1\ncy,A-3,z,1\ndee,A-4,,3\n",
        "user,item,n\nann,tea,10\nbob,jam,20\ncy,jam,30\ndee,tea,60\n",
        "user,n\nann,1\nbob,1\ncy,1\ndee,3\n",
        "at,user,n\n2026-01-01 10:00,a,10\n2026-01-02 10:00,b,20\n2026-01-03 10:00,c,30\n2026-01-04 10:00,d,60\n",
        "user,a,b\nann,,\nbob,1,2\ncy,,\n",
        MANY + "Bob Lee,Buy,90000\n",
    ],
    ids=lambda text: text[-30:],
)
def test_an_ordinary_last_row_is_published(text):
    ran, events = publish(text)
    assert ran.ok and len(events) == text.count("\n") - 1


@pytest.mark.parametrize("cell", ["7.0", " -7.00", "1.23457E+11", "1,23457E+11", "1e+16"])
@pytest.mark.parametrize("option", [None, "--key-field", "--dedup-field"])
def test_an_id_that_was_written_as_a_float_is_a_bad_record(cell, option):
    text = "user;id\n7;7\n" + (f"8;{cell}\n" if option else f"{cell};8\n") + "9;9\n"
    options = (option, "id") if option else ()
    ran, events = publish(text, *options)
    assert (ran.status, len(events)) == (1, 1) and cell.strip() not in ran.err and "--as-is" in ran.err
    assert ran.err.startswith(f"rqfast: line 3: the id in the column {'id' if option else 'user'!r}")
    Path("q.db").unlink()
    ran, events = publish(text, *options, "--reject", "bad")
    assert (ran.status, [event["user"] for event in events], rejected_lines()) == (0, ["7", "9"], [3])
    Path("q.db").unlink()
    ran, events = publish(text, *options, "--as-is")
    assert ran.ok and len(events) == 3 and cell in events[1].values()


@pytest.mark.parametrize(("first", "second"), [("7", "7.0"), ("7.0", "7"), ("7.0", "7.00")])
def test_a_continued_import_knows_how_the_earlier_ids_were_written(first, second):
    text = f"User,n\n{first},1\n{second},2\n"
    for options in (("--resume", "state"), ("--resume", "state"), ("--skip", "2")):
        ran, events = publish(text, *options)
        assert ran.status == 1 and "line 3: the id in the column 'User'" in ran.err
        assert all(event["n"] == "1" for event in events)
    assert publish(text, "--resume", "state", "--as-is")[1] == [{"User": second, "n": "2"}]


def test_a_column_that_always_has_a_decimal_point_is_published():
    ran, events = publish("user,n\n1.0,1\n1.1,2\n2.0,3\n")
    assert (ran.status, [event["user"] for event in events]) == (0, ["1.0", "1.1", "2.0"])
    assert ran.err.count("\n") == 1 and "keep their decimal point" in ran.err


def test_a_row_with_a_wrong_id_belongs_to_the_sums():
    text = "user,id,n\nann,1,10\nbob,1.2E+11,20\ncy,3,35\nSumme,,65\n"
    ran, events = publish(text, "--key-field", "id", "--reject", "bad")
    assert (ran.status, len(events), rejected_lines()) == (0, 2, [3, 5])


def test_other_ids_with_points_and_other_columns_are_published():
    assert publish("user,n\n1.5,7.0\n1.0.0,1E+11\n12e34,1\n+4930123,2\n")[0].ok
    assert call("publish", "-u", "q.db", "--group-field", "g", stdin=b'{"g":7}\n{"g":7.0}\n{"g":"7.0"}').ok
    with rqfast.connect("q.db") as queue:
        assert (len(queue.peek("7")), len(queue.peek("7.0"))) == (2, 1)
