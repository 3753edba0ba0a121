"""The exceptions that the client raises."""

from collections.abc import Mapping, Sequence
from typing import Any

_TEMPORARY = frozenset({"unavailable", "no_leader", "slot_moving", "overloaded", "outcome_unknown"})


class QuorateError(Exception):
    """A call has failed. Unless this is an `OutcomeUnknown`, its write was not applied.

    Branch on `code`, which docs/api.md lists. `problem` has the further fields of the node's response.
    """

    def __init__(self, code: str, detail: str, problem: Mapping[str, Any] = frozendict()) -> None:
        super().__init__(code, detail)
        self.code = code
        self.detail = detail
        self.problem = problem

    def __str__(self) -> str:
        return f"{self.code}: {self.detail}"

    @property
    def temporary(self) -> bool:
        """Whether the cause is an outage that may end by itself."""
        return self.code in _TEMPORARY and self.problem.get("reason") != "disk_full"


class OutcomeUnknown(QuorateError):
    """A write was sent, but no definite response arrived. It may have been applied, or may be applied later."""

    idempotency_key: str | None = None
    """Repeat the call with this key within ten minutes to learn the outcome. None if the call takes no key."""


class LeaseLost(QuorateError):
    """A lease has ended, or may have, while its `with` block ran."""


class LockLost(LeaseLost):
    """A lock was lost while its `with` block ran, so another holder may have begun."""


class LockTimeout(QuorateError):
    """A lock was still taken when `wait` had passed."""


class BatchError(Exception):
    """Some operations of a batch have failed. `results` has each operation's result or `QuorateError`."""

    def __init__(self, results: Sequence[object]) -> None:
        super().__init__(results)
        self.results = results

    def __str__(self) -> str:
        errors = [each for each in self.results if isinstance(each, QuorateError)]
        return f"{len(errors)} of {len(self.results)} operations have failed, the first with {errors[0]}"


def error_of(problem: Mapping[str, Any]) -> QuorateError:
    return QuorateError(problem["code"], problem["detail"], problem)


def unknown_outcome(cause: QuorateError, idempotency_key: str | None) -> OutcomeUnknown:
    error = OutcomeUnknown("outcome_unknown", f"the write may have been applied ({cause})")
    error.idempotency_key = idempotency_key
    return error


def is_final(error: QuorateError) -> bool:
    """Whether the error of a retry also settles the earlier attempts, because the cluster records that result."""
    return error.code in ("key_not_found", "precondition_failed")
