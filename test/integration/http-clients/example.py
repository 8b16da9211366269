"""The jobs of http-clients.process.test.ts with examples/python/kvorum.py."""

import json
import math
import time

import kvorum
from jobs import NAME, record, run


def write():
    record(f"{NAME}.counts", kvorum.call("POST", f"/v1/counters/{NAME}/add", {"delta": 1})["value"])


def lock():
    while True:
        with kvorum.hold("shared", wait=math.inf) as held:
            held.check()
            record("holders", f"enter {NAME} {held.token}")
            time.sleep(0.05)
            record("holders", f"leave {NAME} {held.token}")


def lead(role):
    with kvorum.hold(f"{NAME}.{role}", value=NAME, wait=math.inf) as term:
        record(f"{NAME}.{role}", term.token)
        while True:
            term.check()
            time.sleep(0.1)


def observe():
    for election in kvorum.observe(f"{NAME}.standby"):
        record(f"{NAME}.leaders", json.dumps(election))


def follow():
    for revision, values in kvorum.follow("settings/"):
        record(f"{NAME}.changes", json.dumps({"revision": revision, "values": values}))


run(write, lock, lead, observe, follow)
