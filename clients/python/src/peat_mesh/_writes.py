"""Writes documents. Each write has an idempotency key, and says whether a second node can get it."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal, TypedDict
from uuid import uuid4

from ._history import Conflict
from ._json import Content, adds_up, encode, without_none
from ._limits import ACKS_TIMEOUT_SECS
from ._nodes import Nodes, Request, path_of
from ._prefixes import prefix_for
from ._retry import call, log
from ._steps import Steps

if TYPE_CHECKING:
    # Python has it from 3.11, and type checkers bring this module.
    from typing_extensions import Unpack

Patch = Content | list[dict[str, Any]]
"""A merge patch, or the steps of a JSON patch."""


class Options(TypedDict, total=False):
    """The options that every write accepts."""

    acks: int
    acks_timeout_secs: float
    key: str


class ContentOptions(Options, total=False):
    """The options that every write except a delete accepts."""

    ttl_secs: float


class _Address(TypedDict):
    op: Literal["put", "patch", "delete"]
    collection: str
    id: str


class Operation(_Address, total=False):
    """One write of a batch, as in the HTTP API."""

    document: Content
    patch: Patch
    if_version: str
    if_absent: bool
    based_on: str
    base: Content
    key: str


@dataclass(frozen=True)
class Written:
    id: str
    version: str
    moved_to: str | None = field(default=None, compare=False)
    """The document's new id, if you have written to the old id of a moved document. Such a write is late work."""


def _written(result: dict[str, Any]) -> Written:
    for note in result.get("notes", ()):
        log.warning("%s", note)
    return Written(result["id"], result["version"], result.get("moved_to"))


def _request(method: str, path: str, body: object, options: Mapping[str, Any]) -> Request:
    if unknown := options.keys() - ContentOptions.__annotations__.keys():
        raise TypeError(f"unknown options for a write: {', '.join(sorted(unknown))}")
    content = None if body is None else encode(body)
    request = Request(method, path, body=content, key=options.get("key") or uuid4().hex, is_movable=not adds_up(body))
    if "ttl_secs" in options:
        request.params["ttl"] = f"{round(options['ttl_secs'] * 1000)}ms"
    if "acks" in options:
        request.wait_secs = options.get("acks_timeout_secs", ACKS_TIMEOUT_SECS)
        request.params |= {"acks": options["acks"], "timeout_ms": round(request.wait_secs * 1000)}
    return request


def _add_conditions(request: Request, based_on: str | None, if_version: str | None, if_absent: bool = False) -> None:
    if based_on is not None:
        request.params["based_on"] = based_on
        # Each node applies the edit to the same version, and so makes the same change.
        request.is_movable = True
    if if_version is not None:
        request.headers["If-Match"] = f'"{if_version}"'
    if if_absent:
        request.headers["If-None-Match"] = "*"
    if if_version is not None or if_absent:
        # A condition holds at one node only.
        request.is_movable = False


def put(
    nodes: Nodes,
    collection: str,
    id: str,
    document: Content,
    *,
    based_on: str | None = None,
    if_version: str | None = None,
    if_absent: bool = False,
    **options: "Unpack[ContentOptions]",
) -> Steps[Written]:
    """Creates or replaces a document. Without `based_on`, this removes all fields that `document` doesn't have."""
    request = _request("PUT", path_of("documents", collection, id), document, options)
    _add_conditions(request, based_on, if_version, if_absent)
    return _written((yield from call(nodes, request)))


def create(
    nodes: Nodes,
    collection: str,
    document: Content,
    *,
    prefix: str | None = None,
    **options: "Unpack[ContentOptions]",
) -> Steps[Written]:
    """Creates a document with a generated id, which begins with `prefix` and a colon.

    `prefix` defaults to the prefix that the node at the first URL may write, even while the client is using another
    node. If you pass your own `key`, also pass `prefix`. Otherwise, the default could differ after a restart, and
    repeating the write would create a second document.
    """
    request = _request("POST", path_of("documents", collection), document, options)
    if prefix is None:
        prefix = yield from prefix_for(nodes, collection)
    request.params |= without_none({"prefix": prefix})
    # Each node derives the same id from the key, and begins with an empty document.
    request.is_movable = True
    return _written((yield from call(nodes, request)))


def patch(
    nodes: Nodes,
    collection: str,
    id: str,
    patch: Patch,
    *,
    based_on: str | None = None,
    if_version: str | None = None,
    **options: "Unpack[ContentOptions]",
) -> Steps[Written]:
    """Changes an existing document.

    A dict is a merge patch, which sets its fields and removes those that are `None`. A list is a JSON patch.
    """
    request = _request("PATCH", path_of("documents", collection, id), patch, options)
    kind = "merge-patch" if isinstance(patch, Mapping) else "json-patch"
    request.headers["Content-Type"] = f"application/{kind}+json"
    _add_conditions(request, based_on, if_version)
    return _written((yield from call(nodes, request)))


def delete(
    nodes: Nodes,
    collection: str,
    id: str,
    *,
    based_on: str | None = None,
    if_version: str | None = None,
    **options: "Unpack[Options]",
) -> Steps[None]:
    """Deletes a document. Raises `NotFound` if it does not exist."""
    request = _request("DELETE", path_of("documents", collection, id), None, options)
    _add_conditions(request, based_on, if_version)
    yield from call(nodes, request)


def delete_matching(
    nodes: Nodes,
    collection: str,
    filter: str,
    *,
    args: Mapping[str, Any] | None = None,
    dry_run: bool = False,
    **options: "Unpack[Options]",
) -> Steps[int]:
    """Deletes the documents that match, and returns how many there were. With `dry_run`, it only counts them."""
    request = _request("DELETE", path_of("documents", collection), None, options)
    request.params |= without_none({"filter": filter, "dry_run": dry_run or None})
    request.params |= {f"args.{name}": encode(value).decode() for name, value in (args or {}).items()}
    request.is_movable = False
    if dry_run:
        request.key = None
    return int((yield from call(nodes, request))["matched" if dry_run else "deleted"])


def resolve(
    nodes: Nodes, collection: str, id: str, *, use: Iterable[Conflict] = (), discard: Iterable[Conflict] = ()
) -> Steps[Written]:
    """Applies the conflicts in `use` and drops those in `discard`, in a single write.

    Raises `PreconditionFailed` if one of the conflicts no longer exists.
    """
    body = {"use": [one.id for one in use], "discard": [one.id for one in discard]}
    return _written(
        (yield from call(nodes, _request("POST", path_of("documents", collection, id, "conflicts"), body, {})))
    )


def move(
    nodes: Nodes, collection: str, id: str, to: str, *, if_version: str | None = None, **options: "Unpack[Options]"
) -> Steps[Written]:
    """Copies a document to the id `to`, and sets `moved_to` in the old document.

    Edits that arrive for the old id later become conflicts of the new document.
    """
    request = _request("POST", path_of("documents", collection, id, "move"), {"to": to}, options)
    _add_conditions(request, None, if_version)
    # A second node could copy another version, and the lists of the two copies would conflict.
    request.is_movable = False
    return _written((yield from call(nodes, request)))


def batch(nodes: Nodes, operations: Iterable[Operation], **options: "Unpack[ContentOptions]") -> Steps[list[Written]]:
    """Commits all writes together on one node, or none of them. Returns their results in the same order."""
    request = _request("POST", "/batch", {"operations": list(operations)}, options)
    request.is_movable = False
    return [_written(result) for result in (yield from call(nodes, request))["results"]]
