"""The rules of the loader, the style of the .sql files, and the command that prints a statement."""

from __future__ import annotations

import re

import pytest

from rqfast._core import CONSTANTS, FIELDS, ROWS
from rqfast.sql import Statements
from rqfast.sql.__main__ import main
from rqfast.sql.loader import FILES, SqlFiles, read_files
from rqfast.sql.names import table_names

TEXTS = read_files()
SHARED = """
-- fragment: twice
{x}+{x}
-- fragment: mine
lane=:lane AND action
-- fragment: clock
-- parameters: now
:now
-- row: pair
left,  -- A comment.
right
"""


def render(body: str, top: str = "") -> str:
    """Return the text of a statement that can use the blocks of SHARED."""
    return SqlFiles({"shared.sql": SHARED, "a.sql": f"{top}\n-- name: one\n{body}\n"}).templates("a.sql")["one"]


@pytest.mark.parametrize(
    ("written", "sent"),
    [
        ("SELECT\n    a,\n\n    b", "SELECT a, b"),
        ("f(\n    a\n    ,b\n) c", "f(a,b) c"),
        ("-- It's first.\nf(  -- It's {no} :code.\n    -- Nor \"this.\n    'a'\n)", "f('a')"),
        ("'--', 'it''s -- :a', \"--\"  -- Gone.", "'--', 'it''s -- :a', \"--\""),
        ("{PARK} {SEPARATOR} {messages}", "2 char(30, 29) {messages}"),
        ("value->>{publish.key} '$[{pair.right}]'", "value->>7 '$[1]'"),
        ("{twice(\n    f({twice({pair.left})})\n)}", "f(0+0)+f(0+0)"),
        ("-- parameters: a, _, ab\n:ab :a ':a' a", "?3 ?1 ':a' a"),
        ("-- parameters: a, lane\n{mine} {twice(:a)}", "lane=?2 AND action ?1+?1"),
        ("{clock}", "?1"),
        ("-- given: mine\n:a ':a' {twice({mine})}", "NEW.a ':a' NEW.mine+NEW.mine"),
        ("-- short: action=o\nc.action actions 'action' {twice(action)}", "c.o actions 'action' o+o"),
        (
            "-- parameters: lane\n-- short: lane=l\n-- short: left=f\nlane :lane {lane} left {pair.left}",
            "l ?1 {lane} f 0",
        ),
        ("-- parameters: lane\n-- short: action=o\naction {mine}", "o lane=?1 AND action"),
    ],
)
def test_the_loader_makes_a_statement_short(written: str, sent: str) -> None:
    assert render(written) == sent


def test_the_parameters_of_a_file_are_a_default() -> None:
    assert render(":b", "-- parameters: a, b") == "?2"
    assert render("-- parameters: b\n:b", "-- parameters: a, b") == "?1"


def test_a_procedure_gets_its_view() -> None:
    files = SqlFiles({"a.sql": "-- name: adding_do\n-- arguments: a, b\nCREATE TRIGGER {adding_do}"})
    assert list(files.templates("a.sql").items()) == [
        ("adding", "CREATE VIEW {adding}(a,b) AS SELECT 0,0 WHERE 0"),
        ("adding_do", "CREATE TRIGGER {adding_do}"),
    ]


def test_headers_end_at_the_first_other_line() -> None:
    files = SqlFiles({"a.sql": "-- name: one\n-- since: 3\n-- needed if: a\n-- needed if: OR b\n-- Why.\n-- no: c\nX"})
    assert files.blocks("a.sql")["one"].headers == {"since": "3", "needed if": "a OR b"}


@pytest.mark.parametrize(
    ("written", "problem"),
    [
        ("{mine}", ":lane must be listed"),
        ("{pair.middle}", "no fragment, constant or field pair.middle"),
        ("{PARKT}", "no fragment, constant or field PARKT"),
        ("{thrice(1)}", "no fragment, constant or field thrice"),
        ("{twice(1)", "not closed"),
        ("-- short: action=o\nother", "got action=o"),
        ("-- short: action\naction", "got action"),
        ("-- short: action=o\naction o", "o is already in use"),
        ("-- short: action=o other=o\naction other", "o is already in use"),
        ("A\n-- name: one\nB", "already has this name"),
    ],
)
def test_a_mistake_is_reported_with_its_place(written: str, problem: str) -> None:
    with pytest.raises(ValueError, match=rf"a\.sql, one: .*{problem}"):
        render(written)


# -- the files -------------------------------------------------------------------------------------

UNREADABLE = {
    r"\?\d": "name the parameter",
    r"->>? ?\d|\$\[\d": "name the field",
    r"\de15|'__parked__'": "use the constant",
}


@pytest.mark.parametrize("file", sorted(TEXTS))
def test_a_file_is_readable(file: str) -> None:
    for number, line in enumerate(TEXTS[file].splitlines(), 1):
        assert len(line) <= 120, f"{file}:{number} is too long"
    for block in [*FILES.blocks(file).values(), *FILES.blocks(file, "fragment").values()]:
        for pattern, advice in UNREADABLE.items():
            assert block.name.isupper() or not re.search(pattern, block.text), f"{file}, {block.name}: {advice}"


def test_a_name_in_braces_has_one_meaning() -> None:
    names = [*FILES.blocks("", "fragment"), *CONSTANTS, *table_names(None), "x"]
    assert [name for name in names if names.count(name) > 1] == []
    assert not ROWS.keys() & FILES.blocks("", "row")


def test_each_fragment_and_row_is_used() -> None:
    used = set(re.findall(r"\{(\w+)", "".join(TEXTS.values())))
    assert {*FILES.blocks("", "fragment"), *FILES.blocks("", "row"), *ROWS} - used == set()


def test_an_operation_lists_statements_that_exist() -> None:
    statements = Statements(None)
    assert statements.operations["release"] == ("release_count", "release_parked", "release", "operate_ready")
    for operation, names in statements.operations.items():
        assert names and set(names) <= set(statements.operate | statements.queue), operation


def test_the_core_and_the_sql_have_the_same_fields() -> None:
    fields = FILES.blocks("", "fragment")["fields"].text
    assert tuple(re.findall(r'\{x\}"?(\w+)', fields)) == FIELDS
    assert ROWS["settle"][:3] == ROWS["lease"]


# -- the command -----------------------------------------------------------------------------------


def test_the_command_prints_text_size_and_plan(capsys: pytest.CaptureFixture[str]) -> None:
    main(["claim_any", "--queue", "mail"])
    title, text, *plan = capsys.readouterr().out.splitlines()
    assert text == Statements("mail").queue["claim_any"]
    assert title == f"-- claim_any in queue/claim.sql, {len(text)} bytes"
    assert any("INDEX rqfast_5_mail_g_ready" in line for line in plan)


def test_the_command_explains_each_statement_that_it_lists(capsys: pytest.CaptureFixture[str]) -> None:
    main([])
    names = [line.split()[1] for line in capsys.readouterr().out.splitlines()]
    assert {"settle_back", "worker_seen", "p_key"} <= set(names)
    main(names)
    assert [one for one in capsys.readouterr().out.split("\n\n") if "-- no plan" in one] == []


@pytest.mark.parametrize(
    ("arguments", "advice"), [(["claim_head"], "try claim_heads"), (["--queue", "A"], "lower-case")]
)
def test_the_command_refuses_a_wrong_name(
    arguments: list[str], advice: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(arguments)
    assert advice in capsys.readouterr().err
