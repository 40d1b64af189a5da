"""SQL that changes the default queue by hand, for the tests that compare two forms of a call."""

# Run this after the others.
NEW_HEADS = (
    "UPDATE rqfast_5_groups AS g SET (head,head_due)="
    "(SELECT seq,due FROM rqfast_5_places WHERE group_id=g.group_id ORDER BY rank,due,seq);"
)


def change(columns, where="1"):
    """Set columns that messages share with their places."""
    return "".join(f"UPDATE rqfast_5_{table} SET {columns} WHERE {where};" for table in ("messages", "places"))


def note(where="1", **columns):
    """Give messages their notes."""
    names, values = ",".join(columns), ",".join(map(repr, columns.values()))
    rows = f"SELECT seq,group_id,{values} FROM rqfast_5_messages WHERE {where}"
    return f"INSERT INTO rqfast_5_notes(seq,group_id,{names}) {rows};"


def change_group(group, **columns):
    """Set columns of a group."""
    values = ",".join(f"{name}={value!r}" for name, value in columns.items())
    return f"UPDATE rqfast_5_groups SET {values} WHERE group_id='{group}';"


# Group a becomes z, with its lease.
RENAME = change("group_id='z'", "group_id='a'") + change_group("a", group_id="z")
# Group b has a run of its messages 3 and 4, which has ended.
EXPIRED_RUN = change_group("b", token="~x+1", lease_end=50, leased=3, newest=5, last_rank=0, last_due=100, last_seq=4)
