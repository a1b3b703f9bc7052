"""HTTP requests to the programs under test."""

import http.client
import json
import ssl
from collections.abc import Mapping
from contextlib import closing
from typing import Any

from processes import DEADLINE_S


def connect(address: str, tls: ssl.SSLContext | None = None) -> http.client.HTTPConnection:
    if tls:
        return http.client.HTTPSConnection(address, timeout=DEADLINE_S, context=tls)
    return http.client.HTTPConnection(address, timeout=DEADLINE_S)


def exchange(
    connection: http.client.HTTPConnection, method: str, path: str, headers: Mapping[str, str], body: Any = None
) -> tuple[int, Any]:
    """Returns the status, and the answer as JSON or else as text. Closes the connection."""
    with closing(connection):
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        answer = connection.getresponse()
        text = answer.read().decode()
    is_json = bool(text) and "json" in answer.getheader("Content-Type", "")
    return answer.status, json.loads(text) if is_json else text
