"""A client of the API server, for processes in the node's network."""

import http.client
import json
import ssl
from collections.abc import Iterator
from contextlib import closing
from urllib.parse import urlsplit

from .state import API_URL, Cluster, Object
from .system import Failure

WATCH_TIMEOUT_S = 300


class Api:
    def __init__(self, cluster: Cluster) -> None:
        self.tls = ssl.create_default_context(cafile=cluster / "config/api.crt")
        self.token = (cluster / "config/tokens.csv").read_text().partition(",")[0]

    def stream(self, method: str, path: str, body: Object | None = None) -> Iterator[Object]:
        headers = {
            "Authorization": f"Bearer {self.token}",
            "Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json",
        }
        server = urlsplit(API_URL).netloc
        with closing(http.client.HTTPSConnection(server, context=self.tls, timeout=2 * WATCH_TIMEOUT_S)) as connection:
            try:
                connection.request(method, path, json.dumps(body) if body else None, headers)
                response = connection.getresponse()
                if response.status >= http.HTTPStatus.BAD_REQUEST:
                    raise Failure(f"{method} {path}: {response.read().decode()}")
                yield from map(json.loads, response)
            except (OSError, ValueError, http.client.HTTPException) as error:
                raise Failure(f"{method} {path}: {error}") from error

    def send(self, method: str, path: str, body: Object | None = None) -> Object:
        [answer] = self.stream(method, path, body)
        return answer

    def watch(self, path: str) -> Iterator[list[Object]]:
        """Yields a whole collection now and after each change, until the server closes the watch."""
        listed = self.send("GET", path)
        items = {item["metadata"]["uid"]: item for item in listed["items"]}
        yield list(items.values())
        query = f"watch=1&timeoutSeconds={WATCH_TIMEOUT_S}&resourceVersion={listed['metadata']['resourceVersion']}"
        for event in self.stream("GET", f"{path}?{query}"):
            item = event["object"]
            if event["type"] == "ERROR":
                raise Failure(f"watching {path}: {item['message']}")
            items[item["metadata"]["uid"]] = item
            if event["type"] == "DELETED":
                del items[item["metadata"]["uid"]]
            yield list(items.values())
