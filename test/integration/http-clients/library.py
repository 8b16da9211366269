"""The jobs of http-clients.process.test.ts with requests, httpx or urllib, as argv[1] says."""

import json
import os
import sys
import time
import urllib.error
import urllib.request
import uuid

from jobs import NAME, record, run

NODES = os.environ["KVORUM_ENDPOINTS"].split(",")
current = 0

if NAME == "requests":
    import requests

    FAILURES = requests.RequestException

    def fetch(method, url, body, headers):
        response = requests.request(method, url, json=body, headers=headers, timeout=4)
        return response.status_code, response.json()

    def lines(url, headers):
        headers = {**headers, "Prefer": "chunked"}
        with requests.get(url, headers=headers, stream=True, timeout=15) as response:
            response.raise_for_status()
            yield from response.iter_lines(decode_unicode=True)

elif NAME == "httpx":
    import httpx

    FAILURES = httpx.HTTPError
    client = httpx.Client()

    def fetch(method, url, body, headers):
        response = client.request(method, url, json=body, headers=headers, timeout=4)
        return response.status_code, response.json()

    def lines(url, headers):
        with client.stream("GET", url, headers=headers, timeout=15) as response:
            response.raise_for_status()
            yield from response.iter_lines()

else:
    import http.client

    FAILURES = (OSError, http.client.HTTPException)

    def fetch(method, url, body, headers):
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/json", **headers}
        request = urllib.request.Request(url, data, headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=4) as response:
                return response.status, json.load(response)
        except urllib.error.HTTPError as error:
            return error.code, json.load(error)

    def lines(url, headers):
        request = urllib.request.Request(url, headers=headers)
        with urllib.request.urlopen(request, timeout=15) as response:
            yield from (line.decode() for line in response)


def move_on(failed, reason):
    global current
    print(NODES[failed], reason, file=sys.stderr)
    if current == failed:
        current = (failed + 1) % len(NODES)
    time.sleep(0.1)


def call(method, path, body=None):
    headers = {"Idempotency-Key": str(uuid.uuid4())} if method == "POST" else {}
    while True:
        node = current
        try:
            status, result = fetch(method, NODES[node] + path, body, headers)
            if status < 500:
                return result
            move_on(node, result)
        except FAILURES as error:
            move_on(node, error)


def stream(path, job):
    headers = {}
    while True:
        node, event = current, {}
        try:
            for line in lines(NODES[node] + path, headers):
                if line.strip():
                    field, _, text = line.rstrip("\n").partition(": ")
                    event[field] = text
                    continue
                if "id" in event:
                    headers["Last-Event-ID"] = event["id"]
                if "data" in event and "event" not in event:
                    record(job, event["data"])
                event = {}
            move_on(node, "the stream has ended")
        except FAILURES as error:
            move_on(node, error)


def acquire(path, body):
    while True:
        result = call("POST", path, {"ttl": "15s", "wait": "2s", **body})
        if result.get("code") not in ("ERR_LOCK_HELD", "ERR_LEASE_NOT_FOUND"):
            return result["token"]


def renew(name, token):
    result = call("POST", f"/v1/locks/{name}/renew", {"token": token})
    assert "ttlMs" in result, result


def write():
    record(f"{NAME}.counts", call("POST", f"/v1/counters/{NAME}/add", {"delta": 1})["value"])


def lock():
    while True:
        token = acquire("/v1/locks/shared/acquire", {})
        renew("shared", token)
        record("holders", f"enter {NAME} {token}")
        time.sleep(0.05)
        record("holders", f"leave {NAME} {token}")
        call("POST", "/v1/locks/shared/release", {"token": token})


def lead(role):
    token = acquire(f"/v1/elections/{NAME}.{role}/campaign", {"value": NAME})
    record(f"{NAME}.{role}", token)
    while True:
        renew(f"{NAME}.{role}", token)
        time.sleep(2)


def observe():
    stream(f"/v1/elections/{NAME}.standby/observe", f"{NAME}.leaders")


def follow():
    page = call("GET", "/v1/kv?prefix=settings/&limit=1000")
    record(f"{NAME}.changes", json.dumps(page))
    stream(f"/v1/watch?prefix=settings/&from={page['revision'] + 1}", f"{NAME}.changes")


run(write, lock, lead, observe, follow)
