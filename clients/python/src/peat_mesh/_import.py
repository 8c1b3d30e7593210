"""Imports any number of documents, in parts that can each be repeated."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import TypedDict
from uuid import uuid4

from ._errors import Violation, violations_in
from ._json import Content, encode
from ._limits import IMPORT_ERRORS_COUNT_MAX, IMPORT_PART_BYTES_MAX, IMPORT_PART_RECORDS_MAX, STREAM_SILENCE_SECS_MAX
from ._nodes import Nodes, Request
from ._retry import call
from ._steps import Steps


class _Content(TypedDict):
    collection: str
    id: str
    document: Content


class Record(_Content, total=False):
    """A document with its collection and id, like one line of an export."""

    expires_at: str | None


@dataclass(frozen=True)
class FailedRecord:
    index: int
    """The record's position among all records, starting at 0."""
    error: str
    violations: tuple[Violation, ...] = ()


@dataclass
class ImportReport:
    imported: int = 0
    failed: int = 0
    expired: int = 0
    errors: list[FailedRecord] = field(default_factory=list)
    """The first records that failed."""
    notes: list[str] = field(default_factory=list)
    """Warnings from the node, for example about deadlines that the collection cannot store."""


def _parts(records: Iterable[Record]) -> Iterator[list[bytes]]:
    lines: list[bytes] = []
    size_bytes = 0
    for record in records:
        lines.append(encode(record) + b"\n")
        size_bytes += len(lines[-1])
        if len(lines) == IMPORT_PART_RECORDS_MAX or size_bytes >= IMPORT_PART_BYTES_MAX:
            yield lines
            lines = []
            size_bytes = 0
    if lines:
        yield lines


def import_documents(
    nodes: Nodes, records: Iterable[Record], *, progress: Callable[[int], object] | None = None
) -> Steps[ImportReport]:
    """Creates or replaces a document for each record.

    A record that fails doesn't stop the others, so check the report. `progress` receives the number of records that
    have been sent so far.
    """
    report = ImportReport()
    count = 0
    for lines in _parts(records):
        request = Request("POST", "/import", body=b"".join(lines), key=uuid4().hex, is_movable=False)
        request.headers["Content-Type"] = "application/x-ndjson"
        request.silence_secs_min = STREAM_SILENCE_SECS_MAX
        answer = yield from call(nodes, request)
        report.imported += answer["imported"]
        report.failed += answer["failed"]
        report.expired += answer.get("expired") or 0
        for error in answer["errors"]:
            report.errors.append(FailedRecord(count + error["line"] - 1, error["error"], violations_in(error)))
        del report.errors[IMPORT_ERRORS_COUNT_MAX:]
        report.notes += [note for note in answer.get("notes", []) if note not in report.notes]
        count += len(lines)
        if progress:
            progress(count)
    return report
