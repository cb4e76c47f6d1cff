"""Checks that a client without READ learns nothing about a znode from `exists`, or from a replayed watch."""
import base64
import hashlib
import pathlib

from protocol import AUTH, Client, Request, acl, buffer, create, exists, integer, set_data
from servers import Cluster

SET_WATCHES = 101
NO_NODE, NO_AUTH = -101, -102
LOGIN = b"ann:password"
PRIVATE = acl((b"digest", b"ann:" + base64.b64encode(hashlib.sha1(LOGIN).digest())))


def log_in(client: Client) -> Client:
    assert client.call((AUTH, integer(0) + buffer(b"digest") + buffer(LOGIN))).code == 0
    return client


def replay(kind: int, path: bytes) -> Request:
    """Replays a watch on data, on creation or on children, of a client that has missed every change."""
    return SET_WATCHES, bytes(8) + b"".join(integer(1) + buffer(path) if at == kind else integer(0) for at in range(3))


def notifications_for(address: str, request: Request, is_owner: bool) -> int:
    client = log_in(Client(address)) if is_owner else Client(address)
    assert client.call(request).code == 0
    client.call(exists(b"/"))
    return client.notifications


def check(cluster: Cluster, _directory: pathlib.Path) -> None:
    address = cluster.instances[0].address
    owner = log_in(Client(address))
    stranger = Client(address)
    assert owner.call(create(b"/private", entries=PRIVATE)).code == 0
    counts = {
        is_owner: [notifications_for(address, replay(kind, b"/private"), is_owner) for kind in range(3)]
        for is_owner in [True, False]
    }
    codes = [client.call(exists(b"/private", watch=True)).code for client in [owner, stranger]]
    assert (counts, codes) == ({True: [1, 1, 1], False: [0, 0, 0]}, [0, NO_AUTH]), (counts, codes)
    assert stranger.call(exists(b"/absent", watch=True)).code == NO_NODE

    # The refused `exists` has set no watch, which would fire now that the client may read.
    log_in(stranger)
    assert owner.call(set_data(b"/private", -1)).code == 0
    assert owner.call(create(b"/absent")).code == 0
    stranger.call(exists(b"/"))
    assert stranger.notifications == 1
