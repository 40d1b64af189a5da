"""Builds the SQL statements for a user table from its quoted names.

The rules of sql/common.sql apply. A statement must not use a clock, random numbers or an unspecified order, and a
LIMIT comes after all conditions.  ?1 is the lane. The client binds all times. It binds lists as JSON, because rqlite
stores some plain texts as blobs.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import groupby
from operator import itemgetter
from typing import TYPE_CHECKING, Any

import orjson

from ..sql.names import quote
from ..sql.statements import Statements

if TYPE_CHECKING:
    from .table import Address, Inbox

# The name for errors, the SQL, and the parameters after the lane.
NamedStatement = tuple[str, str, list[Any]]

# How many groups one claim visits at most.
MAX_GROUPS_PER_SCAN = 4000

# With fewer due rows than this, a claim reads them all instead of visiting the groups that wait.
FEW_ROWS = 200

# What a settlement does with its row.
DONE, UNLOCK, PARK, RETRY_LATER, EXTEND, UNCLAIM, DEAD = range(7)

PARKED = "__parked__"
# Lease ends that differ by less are equal. JSON may round the numbers.
TOLERANCE = "5e-7"
EMPTY = "''"
# The roles whose columns have only numbers, times and tokens.
BOOKKEEPING = ("priority", "retry_at", "attempt", "locked_until", "token", "processed_at")

# `hidden` is 1 for the hidden columns of a virtual table, and 2 or 3 for generated columns.
TABLE_COLUMNS = (
    'SELECT name,type,pk,cid,"notnull",dflt_value,hidden>1 FROM pragma_table_xinfo(?1) WHERE hidden<>1 ORDER BY cid'
)
# One row for each column of each index.
TABLE_INDEXES = (
    "SELECT l.name,l.partial,(SELECT m.sql FROM sqlite_master m WHERE m.type='index' AND m.name=l.name),i.seqno,i.name,"
    'i."desc" FROM pragma_index_list(?1) l JOIN pragma_index_xinfo(l.name) i WHERE i."key"=1 ORDER BY l.name,i.seqno'
)


@dataclass(frozen=True, slots=True)
class Indexes:
    """The names of the indexes that a claim uses. None if an index is missing or not needed."""

    claim: str | None = None
    lock: str | None = None
    due: str | None = None
    prefix: str | None = None


@dataclass(frozen=True, slots=True)
class Search:
    """The statements that find rows for a claim.

    Attributes:
        pick: stores the ids of the rows that the claim takes.
        look: a read of the JSON list that `pick` would store.
        cut: a read of the group where an unsuccessful search stopped, because one statement visits a limited number of
            groups. None if it always visits all groups.
    """

    pick: str
    look: str
    cut: str | None


@dataclass(frozen=True, slots=True)
class TableInfo:
    """What the database has.

    Attributes:
        indexes: the names of suitable indexes.
        missing: the missing indexes, by their purpose.
        first_attempt: the default of the attempt column, if that is a number. Otherwise 0.
        optional: the statements that create missing optional indexes, by their purpose.
    """

    columns: list[str]
    indexes: Indexes = field(default_factory=Indexes)
    missing: dict[str, RequiredIndex] = field(default_factory=dict)
    not_null: frozenset[str] = frozenset()
    first_attempt: int = 0
    optional: dict[str, str] = field(default_factory=dict)


class InboxStatements:
    """The statements for some groups of an Inbox.

    Args:
        statements: the statements of the queue that the requests belong to.
        info: what the database has.
        dead_letter: another group of the table, or another table. A group for dead letters is not claimed from.
        generated_dead: the generated columns of the table for dead letters, in lower case.

    Attributes:
        columns: all columns of the table.
        upward, downward: searches that visit the groups in the order of their names, and in the reverse order.
        among_due: the same two, which read all due rows and no others. Empty without the index `due`.
        few_are_due: a read of whether `among_due` is fast at the time ?1.
    """

    def __init__(
        self,
        address: Address,
        statements: Statements,
        info: TableInfo,
        dead_letter: str | Inbox | None = None,
        generated_dead: frozenset[str] = frozenset(),
    ) -> None:
        inbox, indexes = address.inbox, info.indexes
        self.inbox: Inbox = inbox
        self.columns: list[str] = info.columns
        self.first_attempt: int = info.first_attempt
        self._dead_letter = dead_letter
        self._generated_dead = generated_dead
        self._selection = address.selection
        self._parts = statements.table
        self._table = quote(inbox.table)
        # Searches have a query named w, which would hide a table named w.
        self._searched = f"main.{self._table}" if inbox.table.lower() == "w" else self._table
        self._names = {role: quote(column) for role, column in inbox.roles.items()}
        self._claim_index = f" INDEXED BY {quote(indexes.claim)}" if indexes.claim else ""
        self._lock_index = f" INDEXED BY {quote(indexes.lock)}" if indexes.lock else ""
        self._due_index = f" INDEXED BY {quote(indexes.due)}" if indexes.due else ""
        self._prefix_index = f" INDEXED BY {quote(indexes.prefix)}" if indexes.prefix else ""
        self._one_at_a_time = inbox.fifo or inbox.exclusive
        cleared = {"locked_until": EMPTY if inbox.roles["locked_until"] in inbox.iso_text else "0", "token": EMPTY}
        self._unlock = ",".join(
            f"{self._names[role]}={value if inbox.roles[role] in info.not_null else 'NULL'}"
            for role, value in cleared.items()
            if inbox.has(role)
        )
        self.upward: Search = self._search(down=False)
        self.downward: Search = self._search(down=True)
        self.among_due: list[Search] = [self._search(down=down, few=True) for down in (False, True) if indexes.due]
        self.few_are_due: str = f"SELECT count(*)<{FEW_ROWS} FROM (SELECT 0 {self._due_rows('?1')} LIMIT {FEW_ROWS})"
        self.left: str = self._left()
        self.cut_pick: str = self._cut_pick()
        self.note_interrupted: str = self._note_interrupted()
        self.take: str = self._claim_statement()
        rows = self._rows()
        self.outcome: str = f"{self._parts['outcome']},{rows}"
        self.again: str = f"{self._parts['outcome_again']},{rows} {self._parts['this_lane']}"
        lost = f"({self._parts['lost_list']})"
        self.outcome_settled: str = f"{self._parts['outcome']},{lost}"
        self.again_settled: str = f"{self._parts['outcome_again']},{lost} {self._parts['this_lane']}"
        self.verdict: str = self._verdict()
        self.guard: str = statements.queue["guard"]

    # -- the claim ----------------------------------------------------------------------------------------

    def _column(self, row: str, role: str) -> str:
        return f"{row}.{self._names[role]}"

    def _unprocessed(self, row: str) -> str:
        return f" AND {self._column(row, 'processed_at')} IS NULL" if self.inbox.has("processed_at") else ""

    def _due_rows(self, now: str = "?2") -> str:
        """Return FROM and WHERE for the rows (k) that are neither delayed nor locked."""
        return f"FROM {self._searched} k{self._due_index} WHERE {_due_at(self.inbox)}<={now}{self._unprocessed('k')}"

    def _search(self, *, down: bool, few: bool = False) -> Search:
        rows, parts = self._pick_rows(down, few), self._parts
        cut = None
        if self._one_at_a_time and self._selection.groups is None and not few:
            walk, _ = self._group_scan(down)
            cut = f"{walk}SELECT g,z FROM w WHERE i={MAX_GROUPS_PER_SCAN} AND g IS NOT NULL ORDER BY z LIMIT 1"
        return Search(
            f"{parts['pick']}(SELECT json_group_array(h) FROM ({rows})) {parts['where_lane']}",
            f"SELECT json_group_array(h) FROM ({rows}) WHERE ?1 IS NULL",
            cut,
        )

    def _pick_rows(self, down: bool, few: bool) -> str:
        """Return a query for the ids (h) that a claim takes.

        ?2 is the time, ?3 the cursor, ?4 the limit, and ?5 the ids that are not due because a claim was refused.
        """
        due = f"{self._column('k', 'id')} NOT IN(SELECT value FROM json_each(?5))"
        if self.inbox.has("retry_at"):
            due = f"ifnull({self._column('k', 'retry_at')}<=?2,1) AND {due}"
        order = ",".join(self._column("k", role) for role in order_roles(self.inbox))
        if self._one_at_a_time:
            return self._select_heads(self._due_groups(down) if few else self._group_scan(down), due, order)
        unlocked = f"ifnull({self._column('k', 'locked_until')}<=?2,1){self._unprocessed('k')}"
        if few:
            rows = f"{self._due_rows()} AND"
        elif self._prefix_index:
            start = _start_of_group(self.inbox, self._selection.prefix or "")
            rows = f"FROM {self._table} k{self._prefix_index} WHERE {start}=?3->>1 AND"
        else:
            rows = f"FROM {self._table} k{self._claim_index} WHERE"
        return (
            f"SELECT {self._column('k', 'id')} AS h {rows} "
            f"{self._group_condition()}{unlocked} AND {due} ORDER BY {order} LIMIT ?4"
        )

    def _group_condition(self) -> str:
        """Return a condition for the selected groups."""
        selection = self._selection
        if not self.inbox.has("group"):
            return ""
        group = self._column("k", "group")
        if selection.groups is not None:
            if len(selection.groups) == 1:
                return f"{group}=?3->>0 AND "
            return f"{group} IN (SELECT value FROM json_each(?3)) AND "
        bounds = f"{group}>=?3->>1 AND {group}<?3->>2 AND " if selection.prefix is not None else ""
        return bounds + (f"{group} IS NOT ?3->>3 AND " if isinstance(self._dead_letter, str) else "")

    def _select_heads(self, groups: tuple[str, str], due: str, order: str) -> str:
        """Return a query for one row of each group: the head if it is due, or without an order the first due row.

        The groups come in the order of the query in `groups`, whatever plan SQLite chooses.
        """
        head_id, test = self._column("k", "id"), f" AND {due}"
        if self.inbox.fifo:
            head_id, test = f"iif({due},{head_id},NULL)", ""
        head = (
            f"SELECT {head_id} FROM {self._searched} k{self._claim_index} WHERE {self._column('k', 'group')} IS w.g"
            f"{self._unprocessed('k')}{test} ORDER BY {order} LIMIT 1"
        )
        live = (
            f"SELECT 1 FROM {self._searched} l{self._lock_index} WHERE {self._column('l', 'group')} IS w.g AND "
            f"{self._column('l', 'locked_until')}>?2{self._unprocessed('l')}"
        )
        walk, shown = groups
        heads = f"SELECT ({head}) AS h FROM w WHERE {shown}NOT EXISTS({live})"
        return f"{walk}SELECT h FROM ({heads}) WHERE h IS NOT NULL LIMIT ?4"

    def _group_scan(self, down: bool) -> tuple[str, str]:
        """Return a recursive query (w) for the groups, and a condition for its rows.

        It visits the groups after the cursor, then those up to the cursor. Rows without a group belong to the group
        NULL, which comes after the last name.
        """
        if self._selection.groups is not None:
            return "WITH w(g) AS (SELECT value FROM json_each(?3)) ", ""
        group, unfinished = self._column("x", "group"), self._unprocessed("x")
        nearest, beyond, up_to = ("max", "<", ">=") if down else ("min", ">", "<=")
        following = f"SELECT {nearest}({group}) FROM {self._searched} x{self._claim_index} WHERE "
        first, inside = "1", ""
        if self._selection.prefix is not None:
            bounds = (">=?3->>1", "<?3->>2")
            first, inside = f"{group}{bounds[down]}", f"g{bounds[not down]} AND "
        within = f"{inside}ifnull(z=0 OR g{up_to}?3->>0,?3->>0 IS NULL)"
        walk = (
            f"WITH RECURSIVE w(g,z,i) AS (VALUES(?3->>0,0,0),(({following}{first}{unfinished}),1,1) UNION ALL "
            f"SELECT ({following}{group}{beyond}w.g{unfinished}),z,i+1 FROM w "
            f"WHERE g IS NOT NULL AND {within} AND i<{MAX_GROUPS_PER_SCAN} ORDER BY 2,3) "
        )
        skip = "g IS NOT ?3->>3 AND " if isinstance(self._dead_letter, str) else ""
        return walk, f"i AND {within} AND {skip}"

    def _due_groups(self, down: bool) -> tuple[str, str]:
        """Return the same as `_group_scan`, but only with the groups that have a due row."""
        group = self._column("k", "group")
        if self._selection.groups is not None:
            return self._group_scan(down)[0], f"g IN (SELECT {group} {self._due_rows()}) AND "
        up_to, direction = (">=", " DESC") if down else ("<=", "")
        return (
            f"WITH w(g) AS (SELECT DISTINCT {group} {self._due_rows()} AND {self._group_condition()}1 ORDER BY "
            f"ifnull(2*({group}{up_to}?3->>0),{group} IS NULL),1{direction} LIMIT {MAX_GROUPS_PER_SCAN}) "
        ), ""

    def _left(self) -> str:
        """Return a query that counts the unfinished rows by their state. ?2 is the time, and ?3 the cursor."""
        is_delayed = f"{self._column('k', 'retry_at')}>?2" if self.inbox.has("retry_at") else "0"
        return (
            f"SELECT iif({self._column('k', 'locked_until')}>?2,'locked',iif({is_delayed},'delayed','behind')),count(*)"
            f" FROM {self._table} k WHERE {self._group_condition()}?1 IS NULL AND ?3 IS NOT NULL"
            f"{self._unprocessed('k')} GROUP BY 1"
        )

    def _cut_pick(self) -> str:
        """Return the statement that shortens the picked ids, so that at most ?3 rows exceed ?2 bytes."""
        parts = self._parts
        size = "+".join(f"ifnull(length(CAST(m.{quote(column)} AS BLOB)),0)" for column in self.columns)
        surplus = (
            f"SELECT j.key FROM json_each({parts['picked']}) j WHERE (SELECT {size} FROM {self._table} m WHERE "
            f"{self._column('m', 'id')}=j.value)>?2 ORDER BY j.rowid LIMIT 1 OFFSET ?3+0"
        )
        kept = f"SELECT json_group_array(value) FROM json_each({parts['picked']}) WHERE (key<({surplus})) IS NOT 0"
        return f"{parts['pick']}({kept}) {parts['where_lane']}"

    def _note_interrupted(self) -> str:
        """Return the statement that notes which of the picked rows still have an expired lease.

        Without a token column, only the time can tell a lease from a parked row. Its last microsecond is odd.
        """
        names, parts = self._names, self._parts
        if self.inbox.has("token"):
            is_lease = f"{names['token']} NOT IN('','{PARKED}')"
        elif self.inbox.roles["locked_until"] in self.inbox.iso_text:
            is_lease = f"substr({names['locked_until']},26,1)%2"
        else:
            is_lease = f"round({names['locked_until']}*1000000)%2"
        return (
            f"{parts['note_interrupted']}(SELECT json_group_array({names['id']}) FROM {self._table} WHERE "
            f"{names['id']} IN (SELECT value FROM json_each({parts['picked']})) AND {is_lease}) {parts['where_lane']}"
        )

    def _claim_statement(self) -> str:
        """Return the statement that locks the picked rows.  ?2 is the end of the lease, ?3 the token."""
        names = self._names
        sets = [f"{names['locked_until']}=?2"]
        if self.inbox.has("token"):
            sets.append(f"{names['token']}=?3")
        if self.inbox.has("attempt"):
            # A published row has 0, whatever the column's default is.
            sets.append(f"{names['attempt']}=max(ifnull({names['attempt']},0),{self.first_attempt})+1")
        return (
            f"UPDATE {self._table} SET {','.join(sets)} WHERE {names['id']} IN "
            f"(SELECT value FROM json_each({self._parts['picked']}))"
        )

    def _rows(self) -> str:
        """Return an expression for a JSON list: the lost settlements, the turn, picked and interrupted ids, and rows.

        ?2 is the token. Values are quoted, because JSON has no blobs and may round numbers.
        """
        values = ",".join(map(self._value, self.columns))
        mine = self._token_matches(self._table, "?2")
        rows = (
            f"SELECT json_group_array(json_array({values})) FROM {self._table} WHERE {self._names['id']} IN "
            f"(SELECT value FROM json_each({self._parts['picked']})) AND {mine}"
        )
        parts = self._parts
        ids = f"json({parts['picked']}),json({parts['interrupted']})"
        return f"(json_array(json({parts['lost_list']}),{parts['turn']},{ids},json(({rows}))))"

    def _value(self, column: str) -> str:
        name, roles = quote(column), self.inbox.roles
        if column in map(roles.get, BOOKKEEPING):
            return f"quote({name})"
        # quote() stops at a NUL character, and rqlite replaces bytes that are not UTF-8. An id must match its JSON.
        # The byte order mark shows whether the file keeps its text as UTF-16.
        plain, digits = f"'t'||{name}", f"'h'||hex(char(65279)||{name})"
        text = plain if column == roles["id"] else digits
        if column == roles["payload"]:
            # Hex digits double the size, so a payload in ASCII goes without them. GLOB also stops at a NUL character.
            text = f"iif({name} GLOB '*[^'||char(1)||'-~]*' OR instr({name},char(0)),{digits},{plain})"
        return f"iif(typeof({name})='text',{text},quote({name}))"

    def _token_matches(self, row: str, token: str) -> str:
        if self.inbox.has("token"):
            return f"{self._column(row, 'token')}={token}"
        if self.inbox.roles["locked_until"] in self.inbox.iso_text:
            return f"{self._column(row, 'locked_until')}={token}"
        return f"abs({self._column(row, 'locked_until')}-({token}))<{TOLERANCE}"

    # -- settlements --------------------------------------------------------------------------------------

    def _verdict(self) -> str:
        """Return the statement that stores the positions of settlements whose lease was lost.

        ?2 is a list [[id,token,action,..],..], and ?3 the time. An expired lease is not extended while another row of
        its group is in work.
        """
        same = self._token_matches("m", "j.value->>1")
        row = f"SELECT 1 FROM {self._table} m WHERE {self._column('m', 'id')}=j.value->>0 AND {same}"
        if self._one_at_a_time:
            row += (
                f" AND NOT (j.value->>2={EXTEND} AND EXISTS(SELECT 1 FROM {self._table} o{self._lock_index} WHERE "
                f"{self._column('o', 'group')} IS {self._column('m', 'group')} AND "
                f"{self._column('o', 'id')}<>{self._column('m', 'id')} AND {self._column('o', 'locked_until')}>?3))"
            )
        return (
            f"{self._parts['lose']}(SELECT json_group_array(j.key) FROM json_each(?2) j WHERE NOT EXISTS({row})) "
            f"{self._parts['where_lane']}"
        )

    def _rows_to(self, action: int) -> str:
        """Return a condition for the rows of list ?2 with this action."""
        return self._rows_of(f"j.value->>2={action}")

    def _rows_of(self, items: str) -> str:
        """Return a condition for the rows of some items (j) of list ?2. SQLite always finds them by id."""
        return (
            f"{self._names['id']} IN (SELECT j.value->>0 FROM json_each(?2) j WHERE {items} AND "
            f"j.key NOT IN {self._parts['lost']})"
        )

    def _argument(self, action: int, position: int = 3) -> str:
        # The list has no alias, because the table could have the same name.
        return (
            f"(SELECT value->>{position} FROM json_each(?2) WHERE value->>2={action} AND "
            f"value->>0={self._table}.{self._names['id']})"
        )

    def _update(self, action: int, sets: str) -> str:
        return f"UPDATE {self._table} SET {sets} WHERE {self._rows_to(action)}"

    def settle(self, action: int, now: Any) -> list[NamedStatement]:
        """Return the statements for all settlements of list ?2 with this action. `now` is for `processed_at`."""
        names = self._names
        if action == DEAD:
            return self._move_dead_letters()
        if action == DONE and not self.inbox.has("processed_at"):
            return [("inbox_done", f"DELETE FROM {self._table} WHERE {self._rows_to(DONE)}", [])]
        if action == DONE:
            return [("inbox_done", self._update(DONE, f"{names['processed_at']}=?3,{self._unlock}"), [now])]
        if action == UNLOCK:
            name, sets = "inbox_free", self._unlock
        elif action == PARK:
            token = f",{names['token']}='{PARKED}'" if self.inbox.has("token") else ""
            name, sets = "inbox_park", f"{names['locked_until']}={self._argument(PARK)}{token}"
        elif action == RETRY_LATER:
            name, sets = "inbox_later", f"{names['retry_at']}={self._argument(RETRY_LATER)},{self._unlock}"
        elif action == EXTEND:
            name, sets = "inbox_extend", f"{names['locked_until']}={self._argument(EXTEND)}"
        else:
            less = f",{self._uncounted}" if self.inbox.has("attempt") else ""
            name, sets = "inbox_unclaim", self._unlock + less
        return [(name, self._update(action, sets), [])]

    def uncount(self, positions: str) -> list[NamedStatement]:
        """Return the statement after which retries do not count as attempts. `positions` are theirs in list ?2."""
        if not self.inbox.has("attempt"):
            return []
        rows = self._rows_of("j.key IN (SELECT value FROM json_each(?3))")
        return [("inbox_uncount", f"UPDATE {self._table} SET {self._uncounted} WHERE {rows}", [positions])]

    @property
    def _uncounted(self) -> str:
        attempt = self._names["attempt"]
        return f"{attempt}=max(ifnull({attempt},0)-1,0)"

    def _move_dead_letters(self) -> list[NamedStatement]:
        """Return the statements that move the dead letters of list ?2 to another group or another table."""
        steps: list[NamedStatement] = []
        headers = self._names.get("headers")
        if headers is not None:
            kept = f"CASE WHEN json_valid({headers}) THEN {headers} ELSE '{{}}' END"
            reasons = f"'$.dead_reason',{self._argument(DEAD)},'$.dead_error',{self._argument(DEAD, 4)}"
            steps.append(("inbox_dead_reason", self._update(DEAD, f"{headers}=json_set({kept},{reasons})"), []))
        dead = self._dead_letter
        if isinstance(dead, str):
            sets = f"{self._names['group']}=?3->>0,{self._unlock}"
            return [*steps, ("inbox_dead_group", self._update(DEAD, sets), [orjson.dumps([dead]).decode()])]
        assert dead is not None
        columns, rows = ",".join(map(quote, self.moved_columns(dead))), self._rows_to(DEAD)
        copy = (
            f"INSERT INTO {quote(dead.table)}({columns}) SELECT {columns} FROM {self._table} WHERE {rows} "
            f"ORDER BY {self._names['id']}"
        )
        delete = f"DELETE FROM {self._table} WHERE {rows}"
        return [*steps, ("inbox_dead_insert", copy, []), ("inbox_dead_delete", delete, [])]

    def moved_columns(self, dead: Inbox) -> list[str]:
        """Return the columns to copy to the table for dead letters: all except the lease and generated columns."""
        roles = self.inbox.roles
        left = {roles["locked_until"], roles.get("token"), roles.get("processed_at")}
        if roles["id"] in self.inbox.generated or dead.roles["id"] in dead.generated:
            left.add(roles["id"])
        return [column for column in self.columns if column not in left and column.lower() not in self._generated_dead]


def order_roles(inbox: Inbox) -> list[str]:
    """Return the roles of the columns that define the order of claims."""
    roles = [role for role in ("priority", "retry_at") if inbox.has(role)]
    if inbox.exclusive and "retry_at" not in roles and inbox.has("attempt"):
        roles.append("attempt")
    return [*roles, "id"]


# A column with numeric affinity, such as one of type JSON, would round this text to a float. It leaves a blob alone.
BIG_INTEGER = (
    "(SELECT iif(type='' OR type NOT LIKE '%INT%' AND (type LIKE '%TEXT%' OR type LIKE '%CHAR%' OR type LIKE '%_LOB%'),"
    "?2,CAST(?2 AS BLOB)) FROM pragma_table_xinfo(?3->>0) WHERE name=?3->>1 COLLATE NOCASE)"
)


def insert(
    inbox: Inbox,
    statements: Statements,
    columns: Sequence[str],
    payload: str,
    queue_time: str | None,
    is_big_integer: bool = False,
) -> str:
    """Return the statement that publishes a row.  ?1 is a JSON list with the values of `columns`, ?2 the payload.

    Args:
        queue_time: a column that gets the queue's time.
        is_big_integer: whether the payload is only an integer beyond 64 bits.  ?3 is then [table, payload column].
    """
    names = [*columns, payload]
    values = [f"?1->>{place}" for place in range(len(columns))] + [BIG_INTEGER if is_big_integer else "?2"]
    if queue_time is not None:
        names.append(queue_time)
        values.append(statements.table["now"])
    return f"INSERT INTO {quote(inbox.table)}({','.join(map(quote, names))}) VALUES({','.join(values)})"


# -- indexes --------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class RequiredIndex:
    """An index that makes claims fast.

    Attributes:
        columns: the columns in their order. The id is the last one, unless it is the rowid.
        where: the condition of a partial index, or "".
        create: the statement that creates the index.
    """

    columns: tuple[str, ...]
    where: str
    create: str


def required_indexes(address: Address, id_is_rowid: bool) -> dict[str, RequiredIndex]:
    """Return the indexes for claims (`claim`), and for leases (`lock`) if one row of a group is in work at a time."""
    inbox = address.inbox
    roles = inbox.roles
    required = {}
    by_group = inbox.fifo or inbox.exclusive or address.selection.groups is not None or address.selection.prefix
    columns = [roles["group"]] if by_group else []
    columns += [roles[role] for role in order_roles(inbox) if role not in ("id", "attempt")]
    if not id_is_rowid:
        columns.append(roles["id"])
    finished = f"{quote(roles['processed_at'])} IS NULL" if inbox.has("processed_at") else ""
    if not columns and finished:
        columns = [roles["id"]]
    if columns:
        required["claim"] = _required_index(inbox.table, "claim", columns, finished)
    if inbox.fifo or inbox.exclusive:
        lock = [roles["group"], roles["locked_until"]]
        required["lock"] = _required_index(inbox.table, "lock", lock, f"{quote(roles['locked_until'])} IS NOT NULL")
    return required


def _required_index(table: str, kind: str, columns: list[str], where: str) -> RequiredIndex:
    listed = ",".join(map(quote, columns))
    condition = f" WHERE {where}" if where else ""
    create = f"CREATE INDEX {quote(f'{table}_{kind}')} ON {quote(table)}({listed}){condition}"
    return RequiredIndex(tuple(columns), where, create)


def _due_at(inbox: Inbox) -> str:
    """Return an expression for the time from which a row is neither delayed nor locked."""
    columns = [inbox.roles[role] for role in ("retry_at", "locked_until") if inbox.has(role)]
    # Adding 0 makes a number of seconds that are stored in a TEXT column.
    times = [f"ifnull({quote(column)}{'' if column in inbox.iso_text else '+0'},0)" for column in columns]
    return f"max({','.join(times)})" if len(times) > 1 else times[0]


def _start_of_group(inbox: Inbox, prefix: str) -> str:
    return f"substr({quote(inbox.roles['group'])},1,{len(prefix)})"


def optional_indexes(address: Address) -> dict[str, str]:
    """Return the statements that create the indexes for large backlogs.

    `due` lets claims skip rows that wait. `prefix` has the rows of a prefix in order, if they run in parallel.
    """
    inbox, prefix = address.inbox, address.selection.prefix
    where = f" WHERE {quote(inbox.roles['processed_at'])} IS NULL" if inbox.has("processed_at") else ""

    def create(name: str, *columns: str) -> str:
        return f"CREATE INDEX {quote(f'{inbox.table}_{name}')} ON {quote(inbox.table)}({','.join(columns)}){where}"

    optional = {"due": create("due", _due_at(inbox))}
    if prefix and not (inbox.fifo or inbox.exclusive):
        order = [quote(inbox.roles[role]) for role in order_roles(inbox)]
        optional["prefix"] = create(f"prefix{len(prefix)}", _start_of_group(inbox, prefix), *order)
    return optional


def find_same_index(create: str, rows: Sequence[Sequence[Any]]) -> str | None:
    """Return the name of the index in the rows of `TABLE_INDEXES` that has this definition, or None."""
    wanted = _normalise(create.partition("(")[2])
    return next((str(name) for name, _, sql, *_ in rows if sql and _normalise(sql.partition("(")[2]) == wanted), None)


def find_index(required: RequiredIndex, rows: Sequence[Sequence[Any]]) -> str | None:
    """Find a suitable index in the rows of `TABLE_INDEXES`. Return its name, or None."""
    for name, group in groupby(rows, key=itemgetter(0)):
        parts = list(group)
        columns = tuple(part[4] for part in parts)
        if any(part[5] for part in parts) or columns[: len(required.columns)] != required.columns:
            continue
        _, is_partial, sql, *_ = parts[0]
        where = _normalise(sql.upper().rpartition("WHERE")[2]) if is_partial else ""
        # For leases, a full index is as good as a partial one.
        if where == _normalise(required.where) or (not is_partial and required.where.endswith("IS NOT NULL")):
            return str(name)
    return None


def _normalise(text: str) -> str:
    return "".join(letter for letter in text.upper() if letter.isalnum() or letter == "_")
