"""The steps that add a cluster: `python move.py switch`, `left` or `dead`."""

import sys

import shards

import rqfast


def switch() -> None:
    """Let the old clusters refuse new messages of the customers that move."""
    for name in shards.OLD:
        database = rqfast.Database(shards.queue(name))
        database.execute(shards.CREATE)
        database.execute("INSERT OR IGNORE INTO joined VALUES(?)", shards.JOINING)


def left() -> None:
    """Print the groups of these customers that are still in an old cluster."""
    for name in shards.OLD:
        after = None
        while page := shards.queue(name).groups(prefix="customer-", order="name", limit=1000, after=after):
            for group in page:
                if shards.home(group.group_id) != name:
                    print(name, group.group_id, group.state)
            after = page[-1]


def dead() -> None:
    """Publish the dead letters of these customers again, in their new cluster."""
    for name in shards.OLD:
        after = 0
        while page := shards.queue(name).dead_letters(prefix="customer-", limit=1000, after=after):
            for letter in page:
                if shards.home(letter.group_id) == name:
                    continue
                if letter.steps:
                    print(name, letter.group_id, f"dead letter {letter.seq} stays, because it has finished steps")
                else:
                    options = {"headers": letter.headers, "key": letter.key, "dedup_id": f"dead {name} {letter.seq}"}
                    shards.publish(letter.group_id, letter.raw.encode(), **options)
                    shards.queue(name).drop_dead_letters([letter.seq])
            after = page[-1].seq


if __name__ == "__main__":
    {"switch": switch, "left": left, "dead": dead}[sys.argv[1]]()
