"""The exceptions of the client, and which response becomes which."""

import json
from dataclasses import dataclass
from typing import Any

import httpx


@dataclass(frozen=True)
class Violation:
    """A field that does not fit the schema of its collection."""

    path: str
    """The field as a JSON Pointer, such as `/items/2/count`."""
    keyword: str
    """The JSON Schema keyword that the field violates, such as `minimum`."""
    message: str


def violations_in(error: dict[str, Any]) -> tuple[Violation, ...]:
    return tuple(Violation(one["path"], one["keyword"], one["message"]) for one in error.get("violations") or ())


class PeatError(Exception):
    """The base class of all errors that a node reports, or that occur because no node is available."""


class Refused(PeatError):
    """A node has rejected the request. Check `status` in your code, because the wording of the message can change."""

    def __init__(self, message: str, status: int, body: dict[str, Any]) -> None:
        super().__init__(message, status, body)
        self.status = status
        self.body = body

    def __str__(self) -> str:
        return f"{self.args[0]} (status {self.status})"

    @property
    def violations(self) -> tuple[Violation, ...]:
        """The offending fields, if the write violates its collection's schema."""
        return violations_in(self.body)


class NotFound(Refused):
    """Status 404: the document or the file does not exist."""


class Erased(Refused):
    """Status 410: the write is based on content that an admin has erased. Discard your copy of that content."""


class PreconditionFailed(Refused):
    """Status 412: a condition such as `if_version` or `if_absent` is not met."""

    @property
    def version(self) -> str | None:
        """The document's current version, or `None` if there is none."""
        return self.body.get("version")


class AcksTimeout(PeatError):
    """Fewer nodes than `acks` confirmed a write in time. The write is still stored; `body` says which nodes have it."""

    def __init__(self, message: str, body: dict[str, Any]) -> None:
        super().__init__(message, body)
        self.body = body

    def __str__(self) -> str:
        return str(self.args[0])


class Unavailable(PeatError):
    """No node completed the request within `retry_secs`. `__cause__` is the last failure."""

    def __init__(self, message: str, key: str | None, maybe_written_at: list[str]) -> None:
        super().__init__(message, key, maybe_written_at)
        self.key = key
        """The idempotency key, if the request was a write. Pass it as `key` to repeat the write safely."""
        self.maybe_written_at = maybe_written_at
        """The URLs of the nodes that may have stored the write."""

    def __str__(self) -> str:
        return str(self.args[0])


class OutdatedNode(Unavailable):
    """The node is older than version 0.7, and the request has had no effect. Repeat it after the node's upgrade."""


class StartFailed(PeatError):
    """`start_node` can't find the binary, or the node cannot start. The message says why, and what to do."""


class ForeignAnswer(httpx.RemoteProtocolError):
    """An answer that is not a node's. Like a broken connection, it says nothing about a document or a write."""

    def __init__(self, status: int) -> None:
        super().__init__(f"a proxy or another server answered {status} {httpx.codes.get_reason_phrase(status)}")
        self.status = status


def error_of(url: str, status: int, content: bytes, *, has_token: bool) -> Refused | AcksTimeout | ForeignAnswer:
    """Returns the exception for an error response, which can also be the page of a proxy."""
    try:
        body = json.loads(content)
    except ValueError:
        body = None
    if not isinstance(body, dict):
        body = {}
    message = body.get("error")
    # Spring's gateway has the fields of a node, and `path`.
    if not isinstance(message, str) or body.get("status") != status or "path" in body:
        if status != 413:
            return ForeignAnswer(status)
        remedy = "raise its limit, such as client_max_body_size of nginx"
        return Refused(f"a proxy in front of {url} refused the request as too large; {remedy}", status, {})
    if status == 401 and not has_token:
        message = f"the client has no token, so pass it the option `token` or set PEAT_TOKEN; the node says: {message}"
    if status == 504 and body.keys() & {"version", "results", "deleted"}:
        return AcksTimeout(message, body)
    return {404: NotFound, 410: Erased, 412: PreconditionFailed}.get(status, Refused)(message, status, body)
