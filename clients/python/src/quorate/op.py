"""Operations for `batch` and `txn`, and conditions for `txn`. An operation is like the client's method of its name."""

from base64 import b64encode
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from operator import index
from typing import Any, Literal, Protocol, TypedDict, Unpack

from ._wire import Data, duration, key_json, seconds, to_bytes, to_key, value_json


class _HasId(Protocol):
    @property
    def id(self) -> str: ...


class _HeldLock(Protocol):
    name: bytes
    token: int


class Expiry(TypedDict, total=False):
    ttl: timedelta | Literal["keep", "none"] | None
    expires_at: datetime | None


class Counter(Expiry, total=False):
    min: int | None
    max: int | None


class Content(Expiry, total=False):
    content_type: str | None


class Value(Content, total=False):
    lease: _HasId | str | None


class Guard(TypedDict, total=False):
    """For single writes and batches. A transaction has conditions instead."""

    if_match: int | Literal["*"] | None
    if_none_match: Literal["*"] | None
    idempotency_key: str | None


class PutOptions(Value, Guard, total=False): ...


class IncrOptions(Counter, Guard, total=False): ...


class TouchOptions(Expiry, Guard, total=False): ...


class AppendOptions(Content, Guard, total=False): ...


@dataclass(frozen=True, slots=True)
class Op:
    kind: str
    key: bytes
    value: bytes | None = None
    fields: Mapping[str, str] = frozendict()
    """The options, as the HTTP API takes them."""

    def json(self) -> dict[str, Any]:
        value = {} if self.value is None else value_json(self.value)
        return {"op": self.kind, **key_json(self.key), **value, **self.fields}


@dataclass(frozen=True, slots=True)
class Condition:
    json: Mapping[str, Any]


def _fields(options: Mapping[str, Any], allowed: Any) -> dict[str, str]:
    fields = {}
    for name, value in options.items():
        # Ignoring a misspelled `tll` would store a key that never expires.
        if name not in allowed.__optional_keys__:
            raise TypeError(f"unexpected keyword argument {name!r}")
        if value is None:
            continue
        if name == "ttl" and value not in ("keep", "none"):
            value = duration(seconds(name, value))
        elif name == "expires_at":
            value = round(value.timestamp() * 1000)
        elif name == "lease" and not isinstance(value, str):
            value = value.id
        elif name == "idempotency_key" and not (value and all("!" <= each <= "~" for each in value)):
            raise ValueError("idempotency_key: expected visible ASCII characters")
        elif name == "if_match" and value != "*":
            value = int(value)
        elif name == "if_none_match" and value != "*":
            raise ValueError("if_none_match: expected '*'")
        fields[name] = str(value)
    return fields


def get(key: Data) -> Op:
    return Op("get", to_key(key))


def put(key: Data, value: Data, **options: Unpack[PutOptions]) -> Op:
    return Op("put", to_key(key), to_bytes(value), _fields(options, PutOptions))


def delete(key: Data, **options: Unpack[Guard]) -> Op:
    return Op("delete", to_key(key), None, _fields(options, Guard))


def incr(key: Data, by: int = 1, **options: Unpack[IncrOptions]) -> Op:
    return Op("incr", to_key(key), None, {"by": str(index(by)), **_fields(options, IncrOptions)})


def touch(key: Data, **options: Unpack[TouchOptions]) -> Op:
    return Op("touch", to_key(key), None, _fields(options, TouchOptions))


def append(log: Data, value: Data, **options: Unpack[AppendOptions]) -> Op:
    return Op("append", to_key(log), to_bytes(value), _fields(options, AppendOptions))


def if_revision(key: Data, revision: int) -> Condition:
    """The key has this revision. 0 stands for a missing key."""
    return Condition({**key_json(to_key(key)), "revision": str(revision)})


def if_value(key: Data, value: Data) -> Condition:
    return Condition({**key_json(to_key(key)), **value_json(to_bytes(value))})


def if_exists(key: Data) -> Condition:
    return Condition({**key_json(to_key(key)), "exists": True})


def if_absent(key: Data) -> Condition:
    return if_revision(key, 0)


def if_held(lock: _HeldLock) -> Condition:
    """Nobody else has got the lock since. Unlike `lock.held`, this also protects against a pause of the process."""
    return if_revision(lock.name, lock.token)


def if_empty(prefix: Data) -> Condition:
    """No key has this prefix."""
    return Condition({"prefix": b64encode(to_bytes(prefix)).decode(), "key_encoding": "base64", "exists": False})


def if_not_empty(prefix: Data) -> Condition:
    return Condition({**if_empty(prefix).json, "exists": True})
