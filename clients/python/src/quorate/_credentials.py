"""The access token and the trusted CAs, both of which can be replaced while the client runs."""

import re
import ssl
import threading
from collections.abc import Callable
from contextlib import suppress
from os import PathLike

type TokenSource = str | Callable[[], str] | None
type CaSource = str | PathLike[str] | ssl.SSLContext | None

_MAX_OWNERS = 100_000


def _checked(token: str) -> str:
    if not isinstance(token, str) or not re.fullmatch(r"\s*[!-~]+\s*", token):
        raise ValueError("token: expected a string with one word of visible ASCII characters")
    return token.strip()


class Tokens:
    """A lease or an idempotency key belongs to the token that first used it, its owner.

    After a rotation, a request for one of them carries both tokens: the current one gives the rights, and the owner
    proves that the request comes from the same client.
    """

    def __init__(self, source: TokenSource) -> None:
        self._read = source if callable(source) else None
        token = source() if callable(source) else source
        self.current = None if token is None else _checked(token)
        self._owners: dict[str, str] = {}
        self._lock = threading.Lock()

    @property
    def rotates(self) -> bool:
        return self._read is not None

    def replace(self, rejected: str | None) -> bool:
        """Returns whether there is another token than the rejected one."""
        if self._read and self.current == rejected:
            # The token's file can be missing or empty while it is being replaced.
            with suppress(OSError, ValueError):
                self.current = _checked(self._read())
        return self.current != rejected

    def owner_of(self, name: str | None) -> str | None:
        return self._owners.get(name) if name else None

    def remember(self, name: str | None, owner: str | None) -> None:
        """Records the owner of a lease or an idempotency key. The name that was used longest ago makes room."""
        if self._read and name and owner:
            with self._lock:
                self._owners.pop(name, None)
                self._owners[name] = owner
                if len(self._owners) > _MAX_OWNERS:
                    del self._owners[next(iter(self._owners))]


class Trust:
    def __init__(self, ca: CaSource) -> None:
        self._file = None
        if isinstance(ca, ssl.SSLContext):
            self.context = ca
        elif isinstance(ca, str) and "-----BEGIN" in ca:
            self.context = ssl.create_default_context(cadata=ca)
        else:
            self._file = ca
            self.context = ssl.create_default_context(cafile=ca)

    def reload(self) -> bool:
        """Also trusts the CAs that the file has gained. Returns whether there are any."""
        before = self.context.cert_store_stats()
        if self._file:
            with suppress(OSError):
                self.context.load_verify_locations(self._file)
        return self.context.cert_store_stats() != before
