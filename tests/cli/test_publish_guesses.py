"""A guess of `rqfast publish` about CSV never drops a row, and a doubtful row gets a warning."""

import csv
import io
import random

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
    ("text", "place"),
    [
        (CODES + "Transactions Total,,12.00\n", "line 4 looks"),
        (CODES + "Note: the figures are preliminary.,,\n", "line 4 looks"),
        (CODES + "合計,,12.00\n\nSource: the bank,,\n", "lines 4 to 6 look"),
        (CODES + "Total,,12.00\n", "line 4 looks"),
        (NAMES + 'Alle Konten,alle,"13,50 €"\n', "line 5 looks"),
        (NAMES + "Confidential,,\n", "line 5 looks"),
        ("user,amount\n7,1\n8,2\nAverage,1.5\n", "line 4 looks"),
        (MANY + 'All Users,,"11,991"\n', "line 3002 looks"),
    ],
    ids=lambda text: text[-30:],
)
def test_a_footer_gets_a_warning(text, place):
    ran, events = publish(text, "--format", "csv")
    assert ran.status == 0 and ran.err.startswith(f"rqfast: {place} like a footer")
    assert len(events) == len(text.replace("\n\n", "\n").splitlines()) - 1


@pytest.mark.parametrize(
    "text",
    [
        CODES + "A-3,,9.00\n",
        CODES + "A-3,Buy,12.00\n",
        CODES + "A-1,,\n",
        NAMES + "Dee Dee Lee,,2\n",
        "user,note\nann,x\nbob,y\ncy,\n",
        "user,n\nann,1\nbob,2\ncy,3\n",
        "user,a,b\nann,,\nbob,1,2\ncy,,\n",
        MANY + "Bob Lee,Buy,90000\n",
    ],
    ids=lambda text: text[-30:],
)
def test_an_ordinary_last_row_gets_none(text):
    assert publish(text)[0].ok


def test_a_whole_number_as_a_float():
    ran, events = publish("user,n\n7,1\n7.0,2\n8.0,3\n1.5,4\n")
    assert [event["user"] for event in events] == ["7", "7.0", "8.0", "1.5"]
    assert ran.err.count("\n") == 1 and "the cell 7.0, which is another id than 7" in ran.err and "pandas" in ran.err
    assert "lost digits" in publish("user,id\nann,1.23457E+11\n", "--dedup-field", "id")[0].err
    assert publish("user,n\n1.5,7.0\n")[0].ok
    assert call("publish", "-u", "q.db", "--group-field", "g", stdin=b'{"g":7}\n{"g":7.0}\n{"g":"7.0"}').ok
    with rqfast.connect("q.db") as queue:
        assert (len(queue.peek("7")), len(queue.peek("7.0"))) == (2, 1)
