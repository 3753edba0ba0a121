package quorate

import (
	"context"
	"errors"
	"fmt"
)

// An Error is the failure of a call. Unless it is [ErrOutcomeUnknown], the call's write was not applied.
// [errors.Is] compares two of them by their Code, which docs/api.md lists.
type Error struct {
	Code   string `json:"code"`
	Detail string `json:"detail"`
	Reason string `json:"reason"`
	// ResumeAfter is where a reader continues if it accepts an [ErrLogTruncated].
	ResumeAfter string `json:"resume_after"`
	// IdempotencyKey settles an [ErrOutcomeUnknown]: repeat the call [WithIdempotencyKey] within ten minutes.
	// It is empty if the call does not take that option.
	IdempotencyKey string `json:"-"`
	// Set if the call's context has ended.
	cause error
}

// Targets for [errors.Is].
var (
	// ErrOutcomeUnknown means that a write was sent, but no definite response arrived. It may still be applied.
	ErrOutcomeUnknown     = &Error{Code: "outcome_unknown"}
	ErrNotFound           = &Error{Code: "key_not_found"}
	ErrPreconditionFailed = &Error{Code: "precondition_failed"}
	ErrOutOfRange         = &Error{Code: "out_of_range"}
	ErrQuotaExceeded      = &Error{Code: "quota_exceeded"}
	ErrCursorExpired      = &Error{Code: "cursor_expired"}
	ErrSnapshotExpired    = &Error{Code: "snapshot_expired"}
	ErrLogTruncated       = &Error{Code: "log_truncated"}
	ErrLogRewound         = &Error{Code: "log_rewound"}
	ErrLeaseNotFound      = &Error{Code: "lease_not_found"}
	ErrLockHeld           = &Error{Code: "lock_held"}
	ErrUnauthenticated    = &Error{Code: "unauthenticated"}
	ErrPermissionDenied   = &Error{Code: "permission_denied"}
	ErrWrongCluster       = &Error{Code: "wrong_cluster"}
	// ErrLeaseLost and ErrLockLost mean that the lease has ended, or may have, while its holder ran.
	ErrLeaseLost = &Error{Code: "lease_lost"}
	ErrLockLost  = &Error{Code: "lock_lost"}
	// ErrStale means that a stream has not been current for 30 s. It keeps trying if the loop continues.
	ErrStale  = &Error{Code: "stale"}
	ErrClosed = &Error{Code: "closed", Detail: "the client is closed"}
)

func (e *Error) Error() string { return "quorate: " + e.Code + ": " + e.Detail }

func (e *Error) Is(target error) bool {
	other, ok := target.(*Error)
	return ok && other.Code == e.Code
}

func (e *Error) Unwrap() error { return e.cause }

// Temporary reports whether the cause is an outage that may end by itself.
func (e *Error) Temporary() bool {
	switch e.Code {
	case "unavailable", "no_leader", "slot_moving", "overloaded", "outcome_unknown":
		return e.Reason != "disk_full"
	}
	return false
}

// settles reports whether the error of a retry also holds for the earlier attempts, because the cluster records it.
func (e *Error) settles() bool { return e.Is(ErrNotFound) || e.Is(ErrPreconditionFailed) }

func errorf(code, format string, args ...any) *Error {
	return &Error{Code: code, Detail: fmt.Sprintf(format, args...)}
}

func isTemporary(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Temporary()
}

func unknownOutcome(last *Error, idempotencyKey string) *Error {
	detail := fmt.Sprintf("the write may have been applied (%s: %s)", last.Code, last.Detail)
	return &Error{Code: ErrOutcomeUnknown.Code, Detail: detail, IdempotencyKey: idempotencyKey, cause: last.cause}
}

// withoutKey is for calls that cannot be repeated with the idempotency key of their last request.
func withoutKey(err error) error {
	if e, ok := errors.AsType[*Error](err); ok {
		e.IdempotencyKey = ""
	}
	return err
}

// ended returns an error that matches both the context's error and its cause, such as [ErrLockLost].
func ended(ctx context.Context) *Error {
	cause := context.Cause(ctx)
	return &Error{Code: "canceled", Detail: cause.Error(), cause: errors.Join(ctx.Err(), cause)}
}
