package quorate

import (
	"context"
	"net/http"
	"slices"
	"strconv"
)

// A Condition decides which branch of a [Txn] runs.
type Condition struct{ fields object }

func keyCondition(key, name string, value any) Condition {
	condition := Condition{keyObject(key)}
	condition.fields[name] = value
	return condition
}

// IfRevision holds if the key has this revision. 0 stands for a missing key.
func IfRevision(key string, revision uint64) Condition {
	return keyCondition(key, "revision", strconv.FormatUint(revision, 10))
}

func IfValue(key string, value []byte) Condition {
	condition := keyCondition(key, "value", slices.Clone(value))
	condition.fields["encoding"] = "base64"
	return condition
}

func IfExists(key string) Condition { return keyCondition(key, "exists", true) }

func IfAbsent(key string) Condition { return keyCondition(key, "exists", false) }

// IfHeld holds until the lock is released or lost. Unlike the holder's context, it also protects against a pause.
func IfHeld(lock *Lock) Condition { return IfRevision(lock.Name, lock.Token) }

// IfEmpty holds if no key has this prefix.
func IfEmpty(prefix string) Condition {
	return Condition{object{"prefix": []byte(prefix), "key_encoding": "base64", "exists": false}}
}

func IfNotEmpty(prefix string) Condition {
	return Condition{object{"prefix": []byte(prefix), "key_encoding": "base64", "exists": true}}
}

// A Txn atomically runs the operations of Then if all conditions hold, and those of Else if not.
type Txn struct {
	client           *Client
	compare          []object
	success, failure []Op
}

// A TxnResult has a result for each operation of the branch that ran.
type TxnResult struct {
	Succeeded bool
	Results   []Result
}

type txnReply struct {
	Succeeded bool     `json:"succeeded"`
	Results   []record `json:"results"`
}

// Txn begins a transaction whose writes are known in advance. Otherwise use [Client.Transact].
func (c *Client) Txn() *Txn { return &Txn{client: c} }

func (t *Txn) If(conditions ...Condition) *Txn {
	for _, condition := range conditions {
		t.compare = append(t.compare, condition.fields)
	}
	return t
}

func (t *Txn) Then(ops ...Op) *Txn {
	t.success = append(t.success, ops...)
	return t
}

func (t *Txn) Else(ops ...Op) *Txn {
	t.failure = append(t.failure, ops...)
	return t
}

// Commit sends the transaction. The only option is [WithIdempotencyKey].
func (t *Txn) Commit(ctx context.Context, options ...Option) (TxnResult, error) {
	key, err := idempotencyKeyOf(newOp("", "", nil, options...))
	if slices.ContainsFunc(options, func(option Option) bool { return option.name != "idempotency_key" }) {
		err = errorf("invalid_argument", "Commit takes no other option than WithIdempotencyKey")
	}
	if err != nil {
		return TxnResult{}, err
	}
	ops := slices.Concat(t.success, t.failure)
	body := jsonBody(object{"compare": t.compare, "success": objectsOf(t.success), "failure": objectsOf(t.failure)})
	call := &call{method: http.MethodPost, path: "/v1/txn", body: body, lease: leaseOf(ops)}
	if slices.ContainsFunc(ops, func(op Op) bool { return op.kind != "get" }) {
		call.idempotencyKey = key
	}
	reply, err := t.client.fetch[txnReply](ctx, call)
	result, branch := TxnResult{Succeeded: reply.Succeeded}, t.failure
	if reply.Succeeded {
		branch = t.success
	}
	for i, each := range reply.Results {
		result.Results = append(result.Results, each.result(branch[i]))
	}
	return result, err
}
