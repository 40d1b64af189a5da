"""The faults of a link. Each is a function of the network, and lasts for `scenario.seconds` if it ends at all."""

from functools import partial

from tests.support.network import HOSTS
from tests.support.virtual_link import CONNECT_FAILS_AFTER, SECOND_ADDRESSES


def _later(network, function, *arguments):
    network.loop.call_later(network.scenario.seconds, function, *arguments)


def _lose_addresses(state, network):
    network.forget()
    network.addresses |= dict.fromkeys(HOSTS, state)


def _cut(network):
    for connection in network.connections:
        connection.abort()


def _fail_lookups(network):
    network.forget()
    network.names.clear()


def _silence_nodes_in_use(network):
    network.addresses |= {connection.address: "silent" for connection in network.connections}
    network.forget()


def _move(state, network):
    """Give each name a new address, after a time without any."""
    _lose_addresses(state, network)
    network.names.clear()
    _later(network, network.point_names, lambda host: [SECOND_ADDRESSES[host]])


def _add_address(state, network):
    _lose_addresses(state, network)
    network.point_names(lambda host: [host, SECOND_ADDRESSES[host]])


def _stop(state, network):
    network.stop(HOSTS, state)
    _later(network, network.addresses.clear)


def _repeat(error, network):
    # A client that can reach the leader does not let a follower forward.
    network.stop([network.leader], "refuses")
    network.second_answer = error


def _trickle(rate, network):
    network.trickle = rate


FORGOTTEN = {
    "forgotten": lambda network: network.forget(),
    "forgotten, reset": lambda network: network.forget(resets=True),
    "forgotten, lookups fail": _fail_lookups,
}
MOVED = {f"moved, old address {state}": partial(_move, state) for state in ("silent", "hangs", "refuses late")}
TWO_ADDRESSES = {f"first address {state}": partial(_add_address, state) for state in ("silent", "hangs")}
STOPPED = {f"connect {state}": partial(_stop, state) for state in CONNECT_FAILS_AFTER}
REPEATED = {
    "repeated": partial(_repeat, ""),
    "repeated, not leader": partial(_repeat, "not leader"),
    "repeated, dial error": partial(_repeat, "pool get: dial tcp 127.0.0.11:4002: connect: connection refused"),
}
ENDLESS = {"endless, 20 bytes a second": partial(_trickle, 20), "endless, 4 KB a second": partial(_trickle, 4000)}
RANDOM_FAULTS = FORGOTTEN | MOVED | TWO_ADDRESSES | STOPPED | REPEATED | ENDLESS | {"cut": _cut}
# A client only recovers from this one with several addresses and without discovery.
FAULTS = RANDOM_FAULTS | {"its node is silent": _silence_nodes_in_use}
