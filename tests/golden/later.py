"""The replies that have changed in rqlite v10 since the recording. They follow the source of v10.11.2."""

import json

from tests.golden.exchanges import exchanges

FIRST_ROW = [{"columns": ["id"], "types": ["integer"], "values": [[1]]}]
NOT_NULL = {"error": "NOT NULL constraint failed: nn.a"}

# A statement that changes no row reports no counts (db/conn.go, `Conn.executeStmtWithInfo`).
WITHOUT_COUNTS = {
    "execute of a select": [{}],
    "execute: update nothing matched": [{}],
    "bare table name groups: create": [{}, {"last_insert_id": 1, "rows_affected": 1}],
    "begin by hand": [{}],
    "commit by hand": [{}],
    "not null error": [{}, NOT_NULL],
}
# The new results by the release that has brought them.
CHANGES = {
    (10, 9, 1): WITHOUT_COUNTS,
    # See command/encoding/json.go, `NewValuesFromQueryValues`.
    (10, 10, 0): {"infinity from SQL": [{"columns": ["9e999"], "types": ["real"], "values": [["Infinity"]]}]},
    # SQLite itself says whether a statement returns rows (db/conn.go, `Conn.Request`).
    (10, 11, 2): {
        "RETURNING followed by a line break is not seen": FIRST_ROW,
        "bare table name groups: RETURNING is lost": FIRST_ROW,
        "qualified rowid: RETURNING is lost": FIRST_ROW,
        "time function beside RETURNING in an UPDATE loses it": FIRST_ROW,
    },
}


def possible_replies(release, name):
    """Return what a release such as (10, 11, 2) may reply. A server that was built from source reports only (10,)."""
    recorded = exchanges(str(release[0]))[name].reply
    for since, changes in CHANGES.items():
        if name in changes and (release >= since or release == since[:1]):
            body = json.dumps({"results": changes[name]})
            later = recorded._replace(status=200, content_type="application/json; charset=utf-8", body=body)
            return [later] if release >= since else [recorded, later]
    return [recorded]
