"""What reads and writes return."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from ._wire import key_of, value_of


@dataclass(frozen=True, slots=True)
class Item:
    key: bytes
    value: bytes
    """Empty in a list with `keys_only`."""
    revision: int
    """Grows with every write of the key. 0 for a write of the current transaction."""
    version: int
    """1 for a new key."""
    content_type: str
    expires_in: timedelta | None = None
    lease: str | None = None


@dataclass(frozen=True, slots=True)
class Written:
    revision: int
    version: int


@dataclass(frozen=True, slots=True)
class TxnResult:
    succeeded: bool
    """Whether all conditions held."""
    results: list[Any]
    """For each operation of the branch that ran, what the client's method of its name returns."""


def time_left(milliseconds: int | str | None) -> timedelta | None:
    return None if milliseconds is None else timedelta(milliseconds=int(milliseconds))


def item_of(fields: Mapping[str, Any]) -> Item:
    return Item(
        key_of(fields),
        value_of(fields),
        int(fields["revision"]),
        fields["version"],
        fields["content_type"],
        time_left(fields.get("expires_in")),
        fields.get("lease"),
    )


def result_of(kind: str, fields: Mapping[str, Any]) -> Any:
    """Decodes the result of an operation that has succeeded, or whose key is missing."""
    found = "error" not in fields
    match kind:
        case "delete":
            return found
        case "incr":
            return int(fields["value"])
        case "append":
            return int(fields["position"])
        case "get":
            return item_of(fields) if found else None
        case _:
            return Written(int(fields["revision"]), fields["version"]) if found else None
