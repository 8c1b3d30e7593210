"""Decides whether, when and at which node a failed request is repeated."""

import logging
import random
import time
from collections import Counter
from contextlib import suppress
from typing import Any

import httpx

from ._errors import ForeignAnswer, OutdatedNode, Refused, Unavailable
from ._limits import PAUSE_SECS_MAX, PAUSE_SECS_MIN, PROBE_SECS_MAX
from ._nodes import Nodes, Request
from ._steps import Pause, Steps

log = logging.getLogger("peat_mesh")

FAILURES = (Refused, OutdatedNode, httpx.TimeoutException, httpx.NetworkError, httpx.RemoteProtocolError)
"""What an attempt passes to `Attempts.recover`."""

NOT_SENT = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout)
TEMPORARY_STATUSES = {408, 429, 502, 503, 504}
# The node lacks the collection or the version, has a corrupt document, or is full. Waiting is unlikely to help.
OTHER_NODE_STATUSES = {409, 500, 507}


class Attempts:
    """The attempts of one request. `url` is the node for the next one."""

    def __init__(self, nodes: Nodes, request: Request, retry_secs: float) -> None:
        self.url = nodes.current
        self._nodes = nodes
        self._request = request
        self._retry_secs = retry_secs
        self._maybe_written_at: set[str] = set()
        self._may_return = True
        self._forget_failures()

    def succeed(self) -> None:
        """Makes the client stay at the node that has helped. A stream calls this whenever it makes progress."""
        # Without a failure, an old stream would pull the client back to a node that other requests have left.
        if self._deadline is not None:
            self._nodes.use(self.url, may_return=self._may_return)
            self._forget_failures()

    def _forget_failures(self) -> None:
        self._candidates = set(self._nodes.urls)
        self._tried: set[str] = set()
        self._unauthorized: Counter[str] = Counter()
        """By node, how many attempts in a row its gateway has answered with 401."""
        self._deadline: float | None = None
        self._pause_secs = PAUSE_SECS_MIN

    def recover(self, failure: Exception) -> Steps[None]:
        """Returns when the next attempt is due, or raises the error for the caller."""
        self._rule_out_nodes(failure)
        if self._deadline is None:
            self._deadline = time.monotonic() + self._retry_secs
        left_secs = self._deadline - time.monotonic()
        cause = f"{self.url}: {type(failure).__name__}: {failure}"
        self._tried.add(self.url)

        after = self._nodes.urls.index(self.url) + 1
        in_turn = self._nodes.urls[after:] + self._nodes.urls[:after]
        is_round_over = self._candidates <= self._tried
        is_over = not self._candidates or (is_round_over and left_secs <= 0)
        # Waiting does not help against gateways that refuse the token. But a function can return a newer one.
        attempts_count = 2 if self._nodes.has_token_function else 1
        is_locked_out = all(self._unauthorized[url] >= attempts_count for url in self._candidates)
        if self._unauthorized and not self._maybe_written_at and (is_over or is_locked_out):
            gateways = ", ".join(self._unauthorized)
            raise Refused(f"a gateway refused the token for {gateways}", 401, {}) from failure
        if is_over:
            # The next request must not begin at this node, even if this write had to stay there.
            self._nodes.use(in_turn[0])
            doubt = "; the write may exist" if self._maybe_written_at else ""
            message = f"no node has completed {self._request.method} {self._request.path}{doubt}; last tried {cause}"
            raise Unavailable(message, self._request.key, sorted(self._maybe_written_at)) from failure

        log.warning("Retrying %s %s after a failure at %s", self._request.method, self._request.path, cause)
        self.url = next(url for url in in_turn if url in self._candidates)
        if is_round_over:
            self._tried.clear()
            # Random, so that the clients of a restarted node do not return at the same moment.
            pause_secs = self._pause_secs * random.uniform(0.5, 1)
            self._pause_secs = min(2 * self._pause_secs, PAUSE_SECS_MAX)
            yield Pause(min(pause_secs, left_secs))

    def _rule_out_nodes(self, failure: Exception) -> None:
        """Removes the nodes that must not get another attempt. Raises a refusal that is final."""
        if isinstance(failure, ForeignAnswer) and failure.status == 401:
            # The request has not reached the node, so a write can still go to any node.
            self._unauthorized[self.url] += 1
            return
        self._unauthorized.pop(self.url, None)
        if isinstance(failure, OutdatedNode):
            self._candidates.discard(self.url)
            if not self._candidates and not self._maybe_written_at:
                raise failure
            return
        status = failure.status if isinstance(failure, Refused) else None
        if status == 409 and self.url == self._nodes.urls[0] and "based_on" not in self._request.params:
            # This node is ready, and will still lack the collection.
            self._may_return = False
        may_have_effect = not isinstance(failure, NOT_SENT) if status is None else status >= 500
        if self._request.key is not None and may_have_effect:
            self._maybe_written_at.add(self.url)
            if not self._request.is_movable:
                self._candidates = {self.url}
        if status is None or status in TEMPORARY_STATUSES:
            return
        self._candidates.discard(self.url)
        # A node that had made the write would have recognized the key, unless the client has lost its rights since.
        if status < 500 and status not in (401, 403):
            self._maybe_written_at.discard(self.url)
        if status not in OTHER_NODE_STATUSES:
            self._candidates &= self._maybe_written_at
        # `Refused` tells the caller that nothing was written, so it must hold for each node that was tried.
        if not self._candidates and not self._maybe_written_at:
            raise failure


def return_if_due(nodes: Nodes) -> Steps[None]:
    """Goes back to the first node if that is ready. A write must not be the test: a silent node would keep it."""
    if time.monotonic() < nodes.return_at:
        return
    nodes.use(nodes.current)
    with suppress(*FAILURES):
        yield from nodes.fetch(nodes.urls[0], Request("GET", "/ready", silence_secs_max=PROBE_SECS_MAX))
        nodes.use(nodes.urls[0])
        nodes.returns_count += 1


def call(nodes: Nodes, request: Request) -> Steps[Any]:
    """Returns the JSON of the response, or `None` if it has no body."""
    yield from return_if_due(nodes)
    attempts = Attempts(nodes, request, nodes.retry_secs)
    while True:
        try:
            answer = yield from nodes.fetch(attempts.url, request)
        except FAILURES as failure:
            yield from attempts.recover(failure)
        else:
            attempts.succeed()
            return answer
