"""Locks, elections, watches and writes on Kvorum's HTTP API, with the standard library only.

Copy this file into your project. docs/coordinate/python.md shows its use. Times are in seconds.
"""

import base64
import http.client
import json
import logging
import mmap
import os
import signal
import threading
import time
import urllib.parse
import urllib.request
import uuid
from contextlib import contextmanager, suppress

# A stream has a heartbeat every 10 s, so a longer silence means that its node is gone.
IDLE_LIMIT = 15

endpoints = os.environ.get("KVORUM_ENDPOINTS", "http://127.0.0.1:7101").replace(",", " ").split()

_log = logging.getLogger("kvorum")
_FAILURES = (OSError, http.client.HTTPException, ValueError, KeyError)  # no or a garbled response
opener = urllib.request.OpenerDirector()  # follows no redirect
for _kind in "Proxy", "HTTP", "HTTPS", "Unknown":
    opener.add_handler(getattr(urllib.request, _kind + "Handler")())


class KvorumError(Exception):
    def __init__(self, code, detail):
        super().__init__(f"{code}: {detail}")
        self.code, self.detail = code, detail

    def __reduce__(self):  # lets a worker of multiprocessing pass on the error
        return KvorumError, (self.code, self.detail)


# Calls


def call(method, path, body=None):
    """Calls a route that returns JSON. A write takes effect once, however often it is retried.

    Raises ERR_UNAVAILABLE if no node has served it for 15 s. A write may then have taken effect.
    """
    headers = {} if method == "GET" else {"Idempotency-Key": str(uuid.uuid4())}
    return _send(method, path, body, headers)


def put(key, value):
    """Stores a text, and returns the revision of the write."""
    return call("POST", "/v1/txn", {"then": [{"put": {"key": key, "value": value}}]})["revision"]


def post(path, body, deadline, timeout):
    """Like `call`, but tries each node for `timeout`, until `deadline` of `time.monotonic()`."""
    headers = {"Idempotency-Key": str(uuid.uuid4())}
    return _send("POST", path, body, headers, timeout, deadline - time.monotonic())


def _send(method, path, body=None, headers=None, timeout=5, retry_for=15):
    """Tries the nodes in turn, each for `timeout`."""
    deadline = time.monotonic() + retry_for
    while True:
        endpoint = endpoints[0]
        try:
            with _open(endpoint, method, path, body, headers, timeout) as response:
                return json.loads(response.read())
        except _FAILURES as error:
            _move_on(endpoint)
            if time.monotonic() >= deadline:
                raise KvorumError("ERR_UNAVAILABLE", f"{endpoint}{path}: {error}") from error


def _open(endpoint, method, path, body, headers, timeout):
    """Returns a successful response. Raises one of _FAILURES if another node may do better."""
    headers = {"Content-Type": "application/json", **(headers or {}), **_authorization()}
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(endpoint.rstrip("/") + path, data, headers, method=method)
    response = opener.open(request, timeout=timeout)
    is_node = "X-Raft-Term" in response.headers
    if is_node and response.status < 300:
        return response
    with response:
        if not is_node:
            raise ConnectionError(f"status {response.status} from a proxy")
        problem = json.loads(response.read())
    error = KvorumError(problem["code"], problem["detail"])
    if response.status >= 500 or response.status in (408, 429):
        raise ConnectionError(error)
    raise error


def _authorization():
    """Reads the token for each request, so that its file can be replaced."""
    if "KVORUM_HTTP_TOKEN_FILE" not in os.environ:
        return {}
    try:
        with open(os.environ["KVORUM_HTTP_TOKEN_FILE"], encoding="utf-8-sig") as file:
            return {"Authorization": "Bearer " + file.read().strip()}
    except OSError as error:
        raise KvorumError("ERR_CONFIG", f"cannot read the token: {error}") from error


def _move_on(failed):
    """Makes the next node the first, unless another thread has already left the failed node."""
    global endpoints
    current = endpoints
    if current[0] == failed:
        endpoints = current[1:] + current[:1]
    time.sleep(0.1)


# Locks and elections


@contextmanager
def hold(name, ttl=15, wait=0, value=None):
    """Holds a lock; with a value, the leadership of an election. `wait` may be `math.inf`."""
    holder = Holder(name, ttl)
    try:
        with _before_sigterm(holder._release):
            holder._acquire(wait, value)
        holder.renew()  # the time of the grant is not known, so the TTL counts from here
        threading.Thread(target=holder._keep, daemon=True).start()
        yield holder
    finally:
        holder._release()


@contextmanager
def _before_sigterm(clean_up):
    """SIGTERM skips `finally`, so a dead waiter would keep its place, and block the lock."""
    is_main = threading.current_thread() is threading.main_thread()
    if not is_main or signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
        yield
        return

    def terminate(number, _frame):
        signal.signal(number, signal.SIG_DFL)
        clean_up()
        signal.raise_signal(number)
        raise SystemExit(128 + number)  # the first process of a container survives the signal

    signal.signal(signal.SIGTERM, terminate)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


class Holder:
    """A lock that `hold` has acquired. `token` is its fencing token."""

    def __init__(self, name, ttl):
        self.name, self.ttl, self.token = name, ttl, None
        self._segment = urllib.parse.quote(name, safe="")
        # Short enough to give up on a frozen node, and to reach another node within the TTL.
        self._timeout = min(ttl / 6, 5)
        self._pid, self._done = os.getpid(), threading.Event()
        self._lease, self.error = None, None
        # The deadline, and 1 after the release. A forked child sees this memory change.
        self._shared = memoryview(mmap.mmap(-1, 16)).cast("d")

    def __getstate__(self):
        """A pickled copy keeps the present deadline. It sees no renewals, and no release."""
        return {**vars(self), "_done": None, "error": None, "_shared": list(self._shared)}

    @property
    def expires(self):
        """The time of `time.monotonic()` until which the lock is certainly held."""
        return self._shared[0]

    def check(self):
        """Raises ERR_LOCK_LOST unless the lock is still held."""
        if self._shared[1]:
            raise KvorumError("ERR_LOCK_LOST", f"{self.name} was released")
        if time.monotonic() >= self.expires:
            raise KvorumError("ERR_LOCK_LOST", f"{self.name} was not renewed") from self.error

    def _acquire(self, wait, value):
        """Waits in slices, because a long wait looks the same as a frozen node.

        The lease keeps the place in the queue. It also makes a repeated request harmless.
        """
        deadline = time.monotonic() + wait
        path = f"/v1/locks/{self._segment}/acquire"
        body = {"keepPlace": True, "owner": {"pid": self._pid}}
        if value is not None:
            path, body["value"] = f"/v1/elections/{self._segment}/campaign", value
        while self.token is None:
            try:
                body["lease"] = self._live_lease()
                pause = max(0, min(self._timeout, deadline - time.monotonic()))
                body["wait"] = int(pause * 1000)
                self.token = _send("POST", path, body, timeout=pause + self._timeout)["token"]
            except KvorumError as error:
                is_over = time.monotonic() >= deadline
                if error.code == "ERR_LEASE_NOT_FOUND":  # it has expired, so queue again
                    self._lease = None
                elif error.code == "ERR_UNAVAILABLE" and not is_over:
                    _log.warning("still waiting for %s: %s", self.name, error)
                elif error.code != "ERR_LOCK_HELD" or is_over:
                    raise

    def _live_lease(self):
        if self._lease is None:
            # A retry may leave a second lease behind, which holds nothing and expires.
            body = {"ttl": int(self.ttl * 1000), "owner": {"pid": self._pid}}
            self._lease = _send("POST", "/v1/leases", body, timeout=self._timeout)["id"]
        else:
            _send("POST", f"/v1/leases/{self._lease}/renew", timeout=self._timeout)
        return self._lease

    def renew(self):
        """Renews the lock now. `hold` does this in a thread."""
        sent = time.monotonic()
        path, body = f"/v1/locks/{self._segment}/renew", {"token": self.token}
        _send("POST", path, body, timeout=self._timeout, retry_for=self.ttl * 2 / 3)
        self._shared[0] = sent + self.ttl * 0.99  # the cluster's clock may run a little faster

    def _keep(self):
        try:
            while not self._done.wait(self.expires - self.ttl * 2 / 3 - time.monotonic()):
                self.renew()
        except Exception as error:
            self.error, self._shared[0] = error, 0

    def _release(self):
        """Ends the lease, and with it the lock or the place in the queue."""
        if os.getpid() != self._pid or self._lease is None:
            return
        self._shared[1] = 1
        self._done.set()
        with suppress(KvorumError):  # without a release, the lease expires after its TTL
            path = f"/v1/leases/{self._lease}"
            _send("DELETE", path, timeout=self._timeout, retry_for=2 * self._timeout)


# Streams


def observe(name):
    """Yields the state of an election, now and after changes. Its "value" is the leader's."""
    return _events(f"/v1/elections/{urllib.parse.quote(name, safe='')}/observe")


def follow(prefix):
    """Yields (revision, {key: value}) of all keys with the prefix, now and after each change."""
    query = urllib.parse.urlencode({"prefix": prefix})
    while True:
        try:
            revision, values = _list(query)
            yield revision, dict(values)
            for change in _events(f"/v1/watch?{query}&from={revision + 1}"):
                _apply(change["events"], values)
                yield change["revision"], dict(values)
        except KvorumError as error:
            # After a compaction, the missed changes are gone, so list the keys again.
            if error.code not in ("ERR_COMPACTED", "ERR_UNAVAILABLE"):
                raise
            _log.warning("listing %s again: %s", prefix, error)


def _list(query):
    values, cursor = {}, ""
    while cursor is not None:
        page = call("GET", f"/v1/kv?{query}&cursor={urllib.parse.quote(cursor)}")
        _apply(page["entries"], values)
        cursor = page["nextCursor"]
    return page["revision"], values


def _apply(entries, values):
    """Applies the entries of a list or a change. A key or value that is not UTF-8 is `bytes`."""
    for entry in entries:
        key, value = entry["key"], entry["value"]
        if entry.get("keyEncoding") == "base64url":
            key = base64.urlsafe_b64decode(key + "==")
        if entry.get("type") == "delete":
            values.pop(key, None)
        else:
            values[key] = base64.b64decode(value) if entry["encoding"] == "base64" else value


def _events(path):
    """Yields the data of a stream's events. If the stream breaks, it resumes at the next node."""
    headers, warned = {}, -IDLE_LIMIT
    while True:
        endpoint = endpoints[0]
        try:
            with _open(endpoint, "GET", path, None, headers, IDLE_LIMIT) as response:
                for event in _parse(response):
                    if event.get("event") == "error":
                        # If the error lasts, the next request gets it as its status.
                        raise ConnectionError(event["data"])
                    if "id" in event:
                        headers["Last-Event-ID"] = event["id"]
                    if "data" in event and "event" not in event:
                        yield json.loads(event["data"])
                raise ConnectionError("the stream has ended")
        except _FAILURES as error:
            if time.monotonic() >= warned + IDLE_LIMIT:
                warned = time.monotonic()
                _log.warning("resuming %s, which failed at %s: %s", path, endpoint, error)
            _move_on(endpoint)


def _parse(response):
    """Yields the fields of each complete event. A line may have any length."""
    event = {}
    for line in response:
        if line == b"\n":
            yield event
            event = {}
        elif line.endswith(b"\n"):
            field, _, text = line[:-1].decode().partition(": ")
            event[field] = text
