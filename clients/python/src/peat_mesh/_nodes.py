"""The nodes of a client, and one attempt of a request at one of them."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote

import httpx

from ._errors import error_of
from ._limits import CONNECT_SECS_MAX
from ._steps import Send, Steps, Upload, receive_all

API = "/api/v1"
LOCAL_NODE = "http://127.0.0.1:8081"


@dataclass
class Request:
    method: str
    path: str
    params: dict[str, Any] = field(default_factory=dict)
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes | Upload | None = None
    key: str | None = None
    """The idempotency key, if the request writes documents."""
    is_movable: bool = True
    """Whether another node can get the write, although one may have made it."""
    wait_secs: float = 0
    """How long the node waits for other nodes. It adds to the timeout."""
    silence_secs_min: float = 0
    """Replaces a shorter timeout of the client."""


def path_of(*segments: str) -> str:
    for segment in segments:
        # In a URL, such a segment would select another route, such as that of the whole collection.
        if not segment.strip("."):
            raise ValueError(f"a collection, id or hash must not be empty or only dots: {segment!r}")
    return "".join("/" + quote(segment, safe="") for segment in segments)


def _base_of(url: str) -> str:
    if not url.startswith(("http://", "https://")) or not httpx.URL(url).host:
        raise ValueError(f"{url!r} is not the URL of a node; write it like {LOCAL_NODE}")
    return url.rstrip("/").removesuffix(API)


class Nodes:
    """The settings of a client, and the node that it uses at present."""

    def __init__(
        self, urls: Sequence[str], token: str | Callable[[], str] | None, timeout_secs: float, retry_secs: float
    ) -> None:
        self.urls = list(dict.fromkeys(map(_base_of, urls)))
        self.current = self.urls[0]
        self.retry_secs = retry_secs
        self._token = token
        self._timeout_secs = timeout_secs

    def send(self, url: str, request: Request) -> Steps[httpx.Response]:
        """Returns a successful response, whose body is not read yet."""
        headers = dict(request.headers)
        token = self._token() if callable(self._token) else self._token
        if token:
            headers["Authorization"] = f"Bearer {token.strip()}"
        if request.key is not None:
            headers["Idempotency-Key"] = request.key
        if isinstance(request.body, bytes):
            headers.setdefault("Content-Type", "application/json")
        silence_secs = max(self._timeout_secs, request.silence_secs_min) + request.wait_secs
        timeout = httpx.Timeout(silence_secs, connect=CONNECT_SECS_MAX)
        target = httpx.URL(url + API + request.path, params=request.params)
        response: httpx.Response = yield Send(request.method, target, headers, request.body, timeout)
        if not response.is_success:
            raise error_of(response.status_code, response.reason_phrase, (yield from receive_all()))
        return response
