"""Runs the jobs of a Python client, and ends the process if one of them fails."""

import os
import sys
import threading
import time

NAME = sys.argv[1]


def record(file, line):
    with open(file, "a", encoding="utf-8") as output:
        output.write(f"{line}\n")


def run(write, lock, lead, observe, follow):
    threading.excepthook = lambda failure: (sys.excepthook(*failure[:3]), os._exit(1))
    write()
    for job, *args in [lock], [lead, "incumbent"], [lead, "standby"], [observe], [follow]:
        threading.Thread(target=job, args=args, daemon=True).start()
    while True:
        time.sleep(0.3)
        write()
