"""Statements for the table of paused subscriptions. All queues of a database share it."""

PAUSED = "SELECT subscription FROM rqfast_paused"


def change_pause(name: str, is_paused: bool) -> list[list[str]]:
    """Return the transaction with which workers, commands and the page pause or resume `name`."""
    if is_paused:
        return [["INSERT OR IGNORE INTO rqfast_paused(subscription) VALUES(?)", name]]
    return [["DELETE FROM rqfast_paused WHERE subscription=?", name]]
