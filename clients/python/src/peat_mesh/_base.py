"""The settings that both clients take."""

import os
import ssl
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any

import httpx

from ._limits import CONNECTIONS_COUNT_MAX, RETRY_SECS, TIMEOUT_SECS
from ._nodes import LOCAL_NODE, Nodes


class BaseClient(ABC):
    def __init__(
        self,
        *urls: str,
        token: str | Callable[[], str] | None = None,
        tls: ssl.SSLContext | None = None,
        timeout_secs: float = TIMEOUT_SECS,
        retry_secs: float = RETRY_SECS,
    ) -> None:
        """Uses the first of `urls` that responds. Without `urls`, uses the node on this machine.

        `token` defaults to the variable `PEAT_TOKEN`. If you pass a function, the client calls it for each request.
        `timeout_secs` is how long a node may be silent before an attempt fails, and `retry_secs` is how long the client
        retries a request after its first failure.
        """
        token = os.environ.get("PEAT_TOKEN") if token is None else token
        if tls is None:
            # Loading the authorities is slow, and the node of this machine needs none.
            has_tls = any(url.startswith("https://") for url in urls)
            tls = ssl.create_default_context() if has_tls else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._nodes = Nodes(urls or [LOCAL_NODE], token, tls, timeout_secs, retry_secs)
        self._create_pool(
            verify=tls,
            limits=httpx.Limits(max_connections=CONNECTIONS_COUNT_MAX),
            # `HTTP_PROXY` would also get the requests for the node of this machine.
            trust_env=False,
        )

    @abstractmethod
    def _create_pool(self, **options: Any) -> None:
        """Creates the client of httpx."""
