"""`python visitors.py HOST CA_FILE`: request HTTPS pages without a pause until a second certificate has served for a while.

Prints, as JSON, the number of requests with each certificate, and the failures.
"""

import json
import ssl
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPException, HTTPSConnection

from tests.waiting import TIMEOUT_S

VISITORS = 4
AFTER_RENEWAL = 50  # requests of each visitor


def visit(host: str, trust: ssl.SSLContext) -> tuple[Counter[str], list[str]]:
    served, failures = Counter[str](), []
    deadline = time.monotonic() + TIMEOUT_S
    while sum(list(served.values())[1:]) < AFTER_RENEWAL and not failures and time.monotonic() < deadline:
        try:
            with closing(HTTPSConnection(host, context=trust, timeout=30)) as connection:
                connection.connect()
                serial = connection.sock.getpeercert()["serialNumber"]
                connection.request("GET", "/")
                answer = connection.getresponse()
                if (answer.status, answer.read()) != (200, b"photos\n"):
                    failures.append(f"status {answer.status}")
                served[serial] += 1
        except (OSError, HTTPException) as error:
            failures.append(repr(error))
    return served, failures


if __name__ == "__main__":
    context = ssl.create_default_context(cafile=sys.argv[2])
    with ThreadPoolExecutor(VISITORS) as pool:
        results = list(pool.map(visit, [sys.argv[1]] * VISITORS, [context] * VISITORS))
    total = sum((served for served, _ in results), Counter())
    print(json.dumps({"served": total, "failures": [one for _, failures in results for one in failures]}))
