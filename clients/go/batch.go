package quorate

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"
)

const (
	maxBatchOps = 1000
	// A body may have 4 MiB, and base64 adds a third.
	maxBatchBytes = 2 << 20
)

var ofOneOperation = []string{"invalid_body", "invalid_key", "key_too_large", "value_too_large", "permission_denied"}

// Batch runs any number of operations, not atomically, and those on one key in order. It returns a result for each.
// The error is not nil if any has failed other than with [ErrNotFound].
func (c *Client) Batch(ctx context.Context, ops ...Op) ([]Result, error) {
	results, _ := c.sendParts(ctx, divide(ops), make([]Result, 0, len(ops)))
	var first error
	failures := 0
	for _, result := range results {
		if result.Err != nil && !errors.Is(result.Err, ErrNotFound) {
			if failures++; first == nil || errors.Is(result.Err, ErrOutcomeUnknown) {
				first = result.Err
			}
		}
	}
	if failures > 0 {
		return results, fmt.Errorf("%d of %d operations have failed, one with %w", failures, len(ops), first)
	}
	return results, nil
}

// divide makes the requests of a batch, and gives each write an idempotency key.
func divide(ops []Op) (parts [][]Op) {
	id, writes, read, size := rand.Text(), map[string]int{}, map[string]bool{}, 0
	for _, op := range ops {
		size += len(op.key) + len(op.value)
		// If the request were repeated, a get would see the write that follows it.
		followsGet := op.kind != "get" && read[op.key]
		if len(parts) == 0 || len(parts[len(parts)-1]) == maxBatchOps || size > maxBatchBytes || followsGet {
			parts, read, size = append(parts, nil), map[string]bool{}, len(op.key)+len(op.value)
		}
		if op.kind == "get" {
			read[op.key] = true
		} else if writes[op.key]++; op.fields["idempotency_key"] == "" {
			// Writes of different keys share an idempotency key, which costs the cluster less.
			op = op.with("idempotency_key", id+strconv.Itoa(writes[op.key]))
		}
		parts[len(parts)-1] = append(parts[len(parts)-1], op)
	}
	return parts
}

// sendHalving is like sendPart. If one operation makes a node refuse the whole request, it lets the others run.
func (c *Client) sendHalving(ctx context.Context, ops []Op, earlier []Result) ([]Result, error) {
	results, err := c.sendPart(ctx, ops, earlier)
	refusal, ok := errors.AsType[*Error](err)
	differs := func(result Result) bool { return !errors.Is(result.Err, refusal) }
	if !ok || !slices.Contains(ofOneOperation, refusal.Code) || slices.ContainsFunc(results[len(earlier):], differs) {
		return results, err
	}
	if len(ops) == 1 {
		return results, nil
	}
	return c.sendParts(ctx, [][]Op{ops[:len(ops)/2], ops[len(ops)/2:]}, earlier)
}

// sendParts does not send the parts after one whose request has failed.
func (c *Client) sendParts(ctx context.Context, parts [][]Op, results []Result) (_ []Result, err error) {
	for _, part := range parts {
		if err == nil {
			results, err = c.sendHalving(ctx, part, results)
		} else {
			results = append(results, slices.Repeat([]Result{{Err: err}}, len(part))...)
		}
	}
	return results, err
}

// sendPart appends a result for each operation. The error is that of a whole request.
func (c *Client) sendPart(ctx context.Context, ops []Op, earlier []Result) ([]Result, error) {
	results, maybeApplied, pending := make([]Result, len(ops)), make([]bool, len(ops)), make([]int, len(ops))
	for i := range pending {
		pending[i] = i
	}
	call := &call{method: http.MethodPost, path: "/v1/batch", lease: leaseOf(ops)}
	timeout, progress := c.timeoutOf(ctx), time.Now()
	for failures := 0; ; failures++ {
		sent, sentOps := pending, []Op(nil)
		for _, i := range sent {
			sentOps = append(sentOps, ops[i])
		}
		call.body, call.maybeApplied, pending = jsonBody(object{"ops": objectsOf(sentOps)}), false, nil
		reply, err := c.fetch[txnReply](ctx, call)
		for n, i := range sent {
			var each record
			if err == nil {
				each = reply.Results[n]
			} else if !errors.As(err, &each.Error) {
				each.Status, each.Error = 500, errorf("internal", "%v", err)
			}
			maybeApplied[i] = maybeApplied[i] || call.maybeApplied || each.Status == 500 || each.Status == 504
			if results[i] = each.result(ops[i]); each.Error == nil {
				continue
			}
			if each.Error.Temporary() {
				pending = append(pending, i)
			}
			if key := ops[i].fields["idempotency_key"]; maybeApplied[i] && key != "" && !each.Error.settles() {
				results[i].Err = unknownOutcome(each.Error, key)
				c.tokens.remember(key, call.owner)
			}
		}
		if len(pending) < len(sent) {
			progress, failures = time.Now(), 0
		}
		if err != nil || len(pending) == 0 || since(progress) >= timeout {
			return append(earlier, results...), err
		}
		if len(pending) == len(sent) {
			sleep(ctx, retryDelay(failures))
		}
	}
}
