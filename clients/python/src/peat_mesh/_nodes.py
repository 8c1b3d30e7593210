"""The nodes of a client, and one attempt of a request at one of them."""

import json
import math
import re
import ssl
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any
from urllib.parse import quote
from uuid import uuid4

import httpx

from ._errors import ForeignAnswer, OutdatedNode, Refused, error_of
from ._limits import CONNECT_SECS_MAX, RETURN_EVERY_SECS, UPTIME_SECS_MAX
from ._refusal import early_answer
from ._steps import Block, Send, Steps, Upload, receive_all

API = "/api/v1"
LOCAL_NODE = "http://127.0.0.1:8081"
# How a node rejects a field, a route or a method that it does not know.
UNKNOWN_STATUSES = {400, 404, 405}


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
    silence_secs_max: float = math.inf
    media_type: str = "application/json"
    """What a node answers with. The login page of a proxy has status 200, too."""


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
        self,
        urls: Sequence[str],
        token: str | Callable[[], str] | None,
        tls: ssl.SSLContext,
        timeout_secs: float,
        retry_secs: float,
    ) -> None:
        self.urls = list(dict.fromkeys(map(_base_of, urls)))
        self.current = self.urls[0]
        self.return_at = math.inf
        """When to try the first node again, by the monotonic clock."""
        self.returns_count = 0
        self.prefixes: dict[str, tuple[str | None, float]] = {}
        """By collection, the prefix that the first node may write, and when it has said so."""
        self.own_prefix: str | None = None
        """The name of the first node, if that is its prefix in some collection."""
        self.sticky_urls: set[str] = set()
        """The URLs whose requests for an upload have all reached the same node."""
        self.logged_notes: set[tuple[str, bool, str]] = set()
        """The collection, whether the query was an aggregate, and the note."""
        self._supported_urls: set[str] = set()
        """The URLs whose version needs no further check."""
        self._outdated: dict[str, tuple[bytes, float]] = {}
        """By URL, the description of a node that was too old, and when the client first received it."""
        self._tls = tls
        self.retry_secs = retry_secs
        self._token = token
        self.has_token_function = callable(token)
        self._timeout_secs = timeout_secs

    def use(self, url: str, *, may_return: bool = True) -> None:
        """Makes the next requests begin at this node."""
        self.current = url
        self.return_at = time.monotonic() + RETURN_EVERY_SECS if may_return and url != self.urls[0] else math.inf

    def fetch(self, url: str, request: Request) -> Steps[Any]:
        """Returns the JSON of the response, or `None` if it has no body."""
        response = yield from self.send(url, request)
        content = yield from receive_all()
        try:
            return None if response.status_code == 204 else json.loads(content)
        except ValueError as error:
            raise httpx.ReadError("the response was cut off, or is not JSON") from error

    def send(self, url: str, request: Request) -> Steps[httpx.Response]:
        """Returns a successful response, whose body is not read yet. Raises `OutdatedNode` if the node is too old.

        The client asks for the version only if a response gives it a reason, so a write that succeeds is never checked.
        """
        if request.method != "GET" and url in self._outdated:
            yield from self._check_version(url, request)
        try:
            response = yield from self._send(url, request)
        except Refused as refusal:
            if refusal.status in UNKNOWN_STATUSES:
                yield from self._check_version(url, request)
            raise
        # The content of a file is the one response to a GET that has no `Vary`.
        if request.method != "GET" or request.media_type == "application/octet-stream" or url in self._supported_urls:
            return response
        yield from self._check_version(url, request)
        # The check has closed the response.
        return (yield from self._send(url, request))

    def _check_version(self, url: str, request: Request) -> Steps[None]:
        if url in self._supported_urls:
            return
        try:
            # No cache has seen this URL.
            yield from self._send(url, Request("GET", "/node", {"_": uuid4().hex}))
            info = yield from receive_all()
            version = str(json.loads(info)["version"])
        except (ForeignAnswer, Refused):
            # A gateway may pass only the routes that it knows.
            version = ""
        except (httpx.TransportError, ValueError, LookupError, TypeError):
            return
        if re.match(r"0\.[0-6]\.", version):
            if url not in self._outdated or self._outdated[url][0] != info:
                self._outdated[url] = (info, time.monotonic())
            # An uptime that stands still comes from a cache that ignores queries, and the node may be upgraded by now.
            if time.monotonic() - self._outdated[url][1] < UPTIME_SECS_MAX:
                message = f"the node at {url} runs version {version}; upgrade it to 0.7 or later"
                raise OutdatedNode(message, request.key, [])
        self._supported_urls.add(url)

    def _send(self, url: str, request: Request) -> Steps[httpx.Response]:
        headers = dict(request.headers)
        token = self._token() if callable(self._token) else self._token
        if token:
            headers["Authorization"] = f"Bearer {token.strip()}"
        if request.key is not None:
            headers["Idempotency-Key"] = request.key
        if isinstance(request.body, bytes):
            headers.setdefault("Content-Type", "application/json")
        silence_secs = max(self._timeout_secs, request.silence_secs_min) + request.wait_secs
        limit_secs = request.silence_secs_max
        timeout = httpx.Timeout(min(silence_secs, limit_secs), connect=min(CONNECT_SECS_MAX, limit_secs))
        target = httpx.URL(url + API + request.path, params=request.params)
        send = Send(request.method, target, headers, request.body, timeout)
        try:
            response: httpx.Response = yield send
            # Every supported node sends this with a GET. A proxy may remove it, so its absence proves nothing.
            if "authorization, cookie" in response.headers.get("Vary", ""):
                self._supported_urls.add(url)
            if not response.is_success:
                raise error_of(url, response.status_code, (yield from receive_all()), has_token=bool(token))
        except ForeignAnswer:
            raise
        except (httpx.ReadError, httpx.WriteError, httpx.RemoteProtocolError) as failure:
            if isinstance(request.body, Upload) and (answer := (yield Block(partial(early_answer, send, self._tls)))):
                raise error_of(url, *answer, has_token=bool(token)) from failure
            raise
        media_type = response.headers.get("Content-Type", "").partition(";")[0].strip().lower()
        if response.status_code != 204 and media_type != request.media_type:
            raise ForeignAnswer(response.status_code)
        return response
