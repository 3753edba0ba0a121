"""The encodings of the HTTP API. Keys travel as base64, so that no URL parser or proxy can turn one into another."""

import math
from base64 import b64decode, b64encode, urlsafe_b64encode
from collections.abc import Buffer, Mapping
from datetime import timedelta
from typing import Any

from ._errors import QuorateError

type Data = str | bytes | bytearray | memoryview
"""A key or a value. A `str` is stored as UTF-8."""

IN_URL = frozendict(enc="b64url")


def to_bytes(data: Data) -> bytes:
    if isinstance(data, str):
        return data.encode()
    if isinstance(data, Buffer):
        return bytes(data)
    raise TypeError(f"expected str or bytes, not {type(data).__name__}")


def to_key(key: Data) -> bytes:
    encoded = to_bytes(key)
    if not 0 < len(encoded) <= 1024:
        raise QuorateError("key_too_large" if encoded else "invalid_key", "a key must have 1 to 1,024 bytes")
    return encoded


def in_url(data: bytes) -> str:
    return urlsafe_b64encode(data, padded=False).decode()


def key_json(key: bytes) -> dict[str, Any]:
    return {"key": b64encode(key).decode(), "key_encoding": "base64"}


def value_json(value: bytes) -> dict[str, Any]:
    return {"value": b64encode(value).decode(), "encoding": "base64"}


def key_of(fields: Mapping[str, Any]) -> bytes:
    return _decode(fields["key"], fields.get("key_encoding"))


def value_of(fields: Mapping[str, Any]) -> bytes:
    return _decode(fields.get("value", ""), fields.get("encoding"))


def _decode(text: str, encoding: str | None) -> bytes:
    return b64decode(text) if encoding == "base64" else text.encode()


def seconds(name: str, value: timedelta) -> float:
    if not isinstance(value, timedelta):
        raise TypeError(f"{name}: expected a timedelta, not {value!r}")
    return value.total_seconds()


def duration(seconds: float) -> str:
    return f"{math.ceil(round(seconds * 1000, 3))}ms"
