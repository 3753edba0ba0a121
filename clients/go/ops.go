package quorate

import (
	"bytes"
	"maps"
	"strconv"
	"time"
)

// An Op is an operation for [Client.Batch] or a [Txn]. Each is like the client's method of its name.
type Op struct {
	kind, key string
	value     []byte
	// The options, as the HTTP API takes them.
	fields map[string]string
}

// An Option changes a write. The call fails if the option does not apply to it.
type Option struct{ name, value string }

// WithTTL lets the key expire. An increment sets the expiry only if it creates the key.
func WithTTL(ttl time.Duration) Option { return Option{"ttl", duration(ttl)} }

// WithExpiresAt is like [WithTTL], with a point in time.
func WithExpiresAt(t time.Time) Option {
	return Option{"expires_at", strconv.FormatInt(t.UnixMilli(), 10)}
}

// KeepTTL makes a put keep the key's expiry or lease, which it otherwise removes.
func KeepTTL() Option { return Option{"ttl", "keep"} }

// NoTTL removes the key's expiry or lease.
func NoTTL() Option { return Option{"ttl", "none"} }

// WithLease makes the key of a put last as long as the lease.
func WithLease(lease *Lease) Option { return Option{"lease", lease.ID} }

// WithContentType stores a media type with the value. The default is application/octet-stream.
func WithContentType(contentType string) Option { return Option{"content_type", contentType} }

// WithMin makes an increment fail with [ErrOutOfRange] if the sum is lower.
func WithMin(bound int64) Option { return Option{"min", strconv.FormatInt(bound, 10)} }

// WithMax makes an increment fail with [ErrOutOfRange] if the sum is higher.
func WithMax(bound int64) Option { return Option{"max", strconv.FormatInt(bound, 10)} }

// IfMatch makes a write fail with [ErrPreconditionFailed] unless the key has this revision. Not for transactions.
func IfMatch(revision uint64) Option { return Option{"if_match", strconv.FormatUint(revision, 10)} }

// IfMatchAny is like [IfMatch], but requires only that the key exists.
func IfMatchAny() Option { return Option{"if_match", "*"} }

// IfNoneMatch is like [IfMatch], but requires that the key does not exist.
func IfNoneMatch() Option { return Option{"if_none_match", "*"} }

// WithIdempotencyKey replaces the random key that makes retries safe, to settle an [ErrOutcomeUnknown].
func WithIdempotencyKey(key string) Option { return Option{"idempotency_key", key} }

func newOp(kind, key string, value []byte, options ...Option) Op {
	op := Op{kind: kind, key: key, value: value, fields: make(map[string]string, len(options))}
	for _, option := range options {
		op.fields[option.name] = option.value
	}
	return op
}

func OpGet(key string) Op { return newOp("get", key, nil) }

func OpPut(key string, value []byte, options ...Option) Op {
	return newOp("put", key, bytes.Clone(value), options...)
}

func OpDelete(key string, options ...Option) Op { return newOp("delete", key, nil, options...) }

func OpIncr(key string, by int64, options ...Option) Op {
	return newOp("incr", key, nil, options...).with("by", strconv.FormatInt(by, 10))
}

func OpTouch(key string, options ...Option) Op { return newOp("touch", key, nil, options...) }

func OpAppend(log string, value []byte, options ...Option) Op {
	return newOp("append", log, bytes.Clone(value), options...)
}

// with returns a copy that has one more option.
func (op Op) with(name, value string) Op {
	op.fields = maps.Clone(op.fields)
	op.fields[name] = value
	return op
}

func objectsOf(ops []Op) (objects []object) {
	for _, op := range ops {
		each := keyObject(op.key)
		if each["op"] = op.kind; op.kind == "put" || op.kind == "append" {
			each["value"], each["encoding"] = op.value, "base64"
		}
		for name, value := range op.fields {
			each[name] = value
		}
		objects = append(objects, each)
	}
	return objects
}

func leaseOf(ops []Op) string {
	for _, op := range ops {
		if lease := op.fields["lease"]; lease != "" {
			return lease
		}
	}
	return ""
}
