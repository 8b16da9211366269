"""The wallet service in Python, on a counter of the HTTP API. It needs no package.

MISTAKE=no-idempotency-key plants a bug: a retry may then add to the wallet a second time.
"""
import http.client, json, os, re, time, urllib.error, urllib.request, uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

ENDPOINTS = os.environ["KVORUM_ENDPOINTS"].split(",")
ATTEMPTS = 30
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))  # ignores HTTP_PROXY


def deposit(wallet):
    headers = {"Content-Type": "application/json"}
    if os.environ.get("MISTAKE") != "no-idempotency-key":
        headers["Idempotency-Key"] = str(uuid.uuid4())  # the same for all attempts
    for attempt in range(ATTEMPTS):
        url = f"{ENDPOINTS[attempt % len(ENDPOINTS)]}/v1/counters/{wallet}/add"
        try:
            with opener.open(urllib.request.Request(url, b'{"delta":1}', headers), timeout=2) as answer:
                return json.load(answer)["value"]
        except (OSError, http.client.HTTPException) as error:
            failure = error
            time.sleep(0.1)
    raise failure


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        match = re.fullmatch(r"/wallets/(\w+)/deposits", self.path)
        try:
            status, text = (200, str(deposit(match[1]))) if match else (404, "not found")
        except (OSError, http.client.HTTPException) as error:
            status, text = 503, str(error)
        self.send_response(status)
        self.send_header("Content-Length", str(len(text.encode())))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
