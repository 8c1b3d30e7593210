"""A client for peat-mesh nodes. `Client` blocks, and `AsyncClient` has the same methods for asyncio.

    with Client() as mesh:
        mesh.put("ships", "ada", {"knots": 12})
        for event in mesh.watch("ships", filter="doc.knots > 5"):
            print(event.action, event.id, event.document)

Each operation is written once, as a generator of the steps in `_steps`. The two clients perform these steps.
"""

from ._async import AsyncClient
from ._blocking import Client
from ._errors import (
    AcksTimeout,
    Erased,
    NotFound,
    OutdatedNode,
    PeatError,
    PreconditionFailed,
    Refused,
    StartFailed,
    Unavailable,
    Violation,
)
from ._history import Change, Conflict
from ._import import FailedRecord, ImportReport, Record
from ._json import Document, plain
from ._local import LocalNode, start_node, start_node_async
from ._reads import Stored
from ._steps import Progress
from ._watch import Event
from ._writes import Operation, Patch, Written

__all__ = [
    "AcksTimeout",
    "AsyncClient",
    "Change",
    "Client",
    "Conflict",
    "Document",
    "Erased",
    "Event",
    "FailedRecord",
    "ImportReport",
    "LocalNode",
    "NotFound",
    "Operation",
    "OutdatedNode",
    "Patch",
    "PeatError",
    "PreconditionFailed",
    "Progress",
    "Record",
    "Refused",
    "StartFailed",
    "Stored",
    "Unavailable",
    "Violation",
    "Written",
    "plain",
    "start_node",
    "start_node_async",
]
