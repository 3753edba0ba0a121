"""The Python client of Quorate. docs/applications/python.md shows how to use it."""

from . import op
from ._blocking import Client, Election, Log, Tx, View
from ._client import AsyncClient
from ._errors import BatchError, LeaseLost, LockLost, LockTimeout, OutcomeUnknown, QuorateError
from ._leases import Lease
from ._locks import AsyncElection, Lock
from ._logs import AsyncLog, Entry, LogInfo
from ._ranges import AsyncView
from ._results import Item, TxnResult, Written
from ._transact import AsyncTx
from ._watch import Event

__all__ = [
    "AsyncClient",
    "AsyncElection",
    "AsyncLog",
    "AsyncTx",
    "AsyncView",
    "BatchError",
    "Client",
    "Election",
    "Entry",
    "Event",
    "Item",
    "Lease",
    "LeaseLost",
    "Lock",
    "LockLost",
    "LockTimeout",
    "Log",
    "LogInfo",
    "OutcomeUnknown",
    "QuorateError",
    "Tx",
    "TxnResult",
    "View",
    "Written",
    "op",
]
