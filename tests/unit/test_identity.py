"""Which addresses belong to the same database."""

import pytest

from rqfast.backends.rqlite.http.identity import Answer, group, majority

# The identity in the node's own copy, and the leader that it follows.
MEMBER, NEW_MEMBER, STRAY = ("x", "n1"), ("", "n1"), ("", "n3")
ELECTING, JOINING = ("x", ""), ("", "")


@pytest.mark.parametrize(
    ("answers", "together"),
    [
        ([MEMBER, MEMBER, MEMBER], [0, 1, 2]),
        ([STRAY, MEMBER, MEMBER], [1, 2]),
        ([("y", "n3"), MEMBER, MEMBER], [1, 2]),
        # The followers do not yet know that the leader has restarted empty, or that another one was elected.
        ([NEW_MEMBER, MEMBER, MEMBER], [0, 1, 2]),
        ([MEMBER, ("x", "n2"), STRAY], [0, 1]),
        ([ELECTING, ELECTING, STRAY], [0, 1]),
        # The database has no identity yet.
        ([NEW_MEMBER, NEW_MEMBER, STRAY], [0, 1]),
        ([NEW_MEMBER, JOINING, NEW_MEMBER], [0, 2]),
        ([STRAY], [0]),
        ([], []),
        ([MEMBER, STRAY], []),
        ([MEMBER, STRAY, ("y", "n4")], []),
        ([JOINING, JOINING, STRAY], []),
        ([JOINING], []),
    ],
)
def test_most_addresses_decide(answers: list[tuple[str, str]], together: list[int]) -> None:
    found = [Answer(str(place), *answer) for place, answer in enumerate(answers)]
    assert [int(answer.address) for answer in majority(found, len(found))] == together
    assert sorted(answer.address for members in group(found).values() for answer in members) == [
        answer.address for answer in found
    ]
