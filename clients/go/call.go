package quorate

// Sends a call to one node after another until it has a result. docs/applications/other-languages.md has the rules.

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json/v2"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"sync/atomic"
	"time"
)

const (
	// An attempt gets a third of the call's time, so that another node can be tried, but within these bounds.
	minAttempt, maxAttempt = 2500 * time.Millisecond, 10 * time.Second
	// A write must not be retried after the cluster has forgotten its idempotency key.
	maxTimeout = 5 * time.Minute
	// During a rotation, the nodes and the client get their new files at slightly different times.
	tokenGrace = 5 * time.Second
	// No node accepts more. It may close the connection during the upload, which would look like an unknown outcome.
	maxBody = 16 << 20
)

type call struct {
	method, path   string
	query          url.Values
	header         http.Header
	body           []byte
	idempotencyKey string
	lease          string
	// Replaces the time that the context or the client gives.
	timeout time.Duration
	// How long the node may hold the request, on top of the timeout.
	wait   time.Duration
	stream bool

	// The remaining fields describe the attempts so far.
	node         *endpoint
	owner        string
	maybeApplied bool
	sent         time.Time
}

type reply struct {
	header http.Header
	body   []byte
	// Only for a stream, whose reader must close it.
	stream io.ReadCloser
}

type failure struct {
	err          *Error
	maybeApplied bool
	// The endpoint would fail the same way again, so the call ends once every endpoint has failed like that.
	isLasting  bool
	retryAfter time.Duration
}

// since reads both clocks, because the monotonic one stops while the host is suspended.
func since(start time.Time) time.Duration {
	now := time.Now()
	return max(now.Sub(start), now.Round(0).Sub(start))
}

func backoff(failures int, first, longest time.Duration) time.Duration {
	half := min(longest, first<<min(failures, 16)) / 2
	return half + rand.N(half)
}

func retryDelay(failures int) time.Duration {
	return backoff(failures, 20*time.Millisecond, time.Second)
}

// sleep reports whether the context is still alive afterwards.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// The deadline of a long operation must not become the timeout of each of its calls.
type hiddenDeadline struct{ context.Context }

func (hiddenDeadline) Deadline() (time.Time, bool) { return time.Time{}, false }

// bound returns the context for a long operation, which also ends when the client is closed.
func (c *Client) bound(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(c.life, func() { cancel(ErrClosed) })
	return hiddenDeadline{ctx}, func() { stop(); cancel(nil) }
}

// persist repeats work through any outage. A client that has never connected fails: its endpoints may be wrong.
func (c *Client) persist[T any](ctx context.Context, work func() (T, error)) (T, error) {
	for failures := 0; ; failures++ {
		result, err := work()
		if !isTemporary(err) || !c.hasConnected.Load() {
			return result, err
		}
		if !sleep(ctx, retryDelay(failures)) {
			return result, ended(ctx)
		}
	}
}

func (c *Client) timeoutOf(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(time.Until(deadline), maxTimeout)
	}
	return min(c.timeout, maxTimeout)
}

// fetch sends a call and decodes the JSON of its response.
func (c *Client) fetch[T any](ctx context.Context, call *call) (decoded T, err error) {
	reply, err := c.send(ctx, call)
	if err == nil {
		err = json.Unmarshal(reply.body, &decoded)
	}
	return decoded, err
}

func (c *Client) send(ctx context.Context, call *call) (reply, error) {
	if len(call.body) > maxBody {
		return reply{}, errorf("value_too_large", "a request may have at most %d bytes", maxBody)
	}
	timeout, started := cmp.Or(call.timeout, c.timeoutOf(ctx)), time.Now()
	var last *Error
	var refusing map[*endpoint]bool
	for failures := 0; ; failures++ {
		left := timeout - since(started)
		if ctx.Err() != nil {
			last = ended(ctx)
			break
		}
		if c.life.Err() != nil {
			last = errorf(ErrClosed.Code, "%s", ErrClosed.Detail)
			break
		}
		// An attempt with little time would only turn a definite error into an unknown outcome.
		if failures > 0 && left < timeout/20 {
			if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= timeout/20 {
				last.cause = context.DeadlineExceeded
			}
			break
		}
		if last = c.endpoints.discover(ctx, timeout/4); last != nil {
			break
		}
		token := *c.tokens.current.Load()
		call.node = c.endpoints.next(call.node)
		limit := min(max(timeout-since(started), timeout/20), maxAttempt, max(minAttempt, timeout/3))
		reply, failed := c.attempt(ctx, call, token, limit)
		if failed == nil {
			return reply, nil
		}
		last, call.maybeApplied = failed.err, call.maybeApplied || failed.maybeApplied
		if failed.isLasting {
			if refusing == nil {
				refusing = map[*endpoint]bool{}
			}
			if refusing[call.node] = true; len(refusing) == len(c.endpoints.all) {
				break
			}
			if last.Is(ErrWrongCluster) {
				// The client's own cluster may only be down.
				last.Code = "unavailable"
			}
		} else if last.Is(ErrUnauthenticated) {
			mayRotate := c.tokens.read != nil && c.hasConnected.Load() && since(started) < tokenGrace
			if !c.tokens.replace(token) && !mayRotate {
				break
			}
		} else if !last.Temporary() {
			break
		}
		// If the context's deadline is shorter than an attempt, its end is the only sign of a hung node.
		if (ctx.Err() == nil || call.wait == 0) && last.Code != "overloaded" {
			c.endpoints.suspect(call.node)
		}
		sleep(ctx, min(failed.retryAfter+retryDelay(failures), timeout-timeout/25-since(started)))
	}
	if call.maybeApplied && call.idempotencyKey != "" && !last.settles() {
		c.tokens.remember(call.idempotencyKey, call.owner)
		return reply{}, unknownOutcome(last, call.idempotencyKey)
	}
	return reply{}, last
}

func (c *Client) attempt(ctx context.Context, call *call, token string, limit time.Duration) (reply, *failure) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(limit+call.wait, func() { cancel(errors.New("no response in time")) })
	defer timer.Stop()
	if call.wait == 0 {
		call.node.inFlight.Add(1)
		defer call.node.inFlight.Add(-1)
	}
	var connections atomic.Int32
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { connections.Add(1) },
	})
	owner := cmp.Or(call.owner, c.tokens.ownerOf(call.idempotencyKey), c.tokens.ownerOf(call.lease), token)
	call.sent = time.Now()
	result, failed := c.exchange(c.request(ctx, call, token, owner, limit), call)
	if failed != nil {
		// Nothing was sent without a connection. With two, net/http has repeated a request whose response was lost.
		failed.maybeApplied = (failed.maybeApplied && connections.Load() == 1) || connections.Load() > 1
	}
	if failed == nil || failed.maybeApplied {
		call.owner = owner
	}
	if result.stream == nil {
		cancel(nil)
	} else {
		result.stream = &silenceLimit{result.stream, cancel}
	}
	if failed == nil {
		c.hasConnected.Store(true)
		c.tokens.remember(call.lease, owner)
	}
	return result, failed
}

func (c *Client) request(ctx context.Context, call *call, token, owner string, limit time.Duration) *http.Request {
	// The node gives up first, so that its response can tell whether a write was applied.
	target := call.node.base + call.path + "?timeout=" + duration(max(limit-limit/10, 1))
	if len(call.query) > 0 {
		target += "&" + call.query.Encode()
	}
	request, _ := http.NewRequestWithContext(ctx, call.method, target, bytes.NewReader(call.body)) // All is escaped.
	for name, values := range call.header {
		request.Header[name] = values
	}
	if owner != token {
		request.Header.Set("Authorization", "Rotated "+token+" "+owner)
	} else if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	if call.idempotencyKey != "" {
		request.Header.Set("Idempotency-Key", call.idempotencyKey)
	}
	if cluster := c.ClusterID(); cluster != "" {
		request.Header.Set("X-Quorate-Cluster", cluster)
	}
	return request
}

func (c *Client) exchange(request *http.Request, call *call) (reply, *failure) {
	response, err := c.transport.RoundTrip(request)
	var body []byte
	var failed *failure
	if err == nil {
		if failed = c.checkOrigin(call.node, response); failed == nil && call.stream && response.StatusCode < 300 {
			return reply{stream: response.Body}, nil
		}
		body, err = io.ReadAll(response.Body)
		response.Body.Close()
	}
	switch {
	case err != nil:
		_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
		problem := errorf("unavailable", "the request to %s failed: %v", call.node.base, err)
		return reply{}, &failure{err: problem, maybeApplied: true, isLasting: isUntrusted}
	case failed == nil && response.StatusCode >= 300:
		return reply{}, rejection(response, body)
	}
	return reply{header: response.Header, body: body}, failed
}

// checkOrigin returns a failure unless the response comes from a node of the client's cluster.
func (c *Client) checkOrigin(node *endpoint, response *http.Response) *failure {
	status, cluster := response.StatusCode, response.Header.Get("X-Quorate-Cluster")
	// A proxy may have forwarded the request before any of these statuses.
	maybeApplied := status < 300 || status >= 500 || status == http.StatusRequestTimeout
	switch {
	case cluster != "" && !c.endpoints.isOurs(cluster):
		err := errorf(ErrWrongCluster.Code, "%s belongs to cluster %s, not to %s", node.base, cluster, c.ClusterID())
		return &failure{err: err, maybeApplied: maybeApplied, isLasting: true}
	case cluster == "" && response.Header.Get("X-Quorate-Epoch") == "":
		err := errorf("unavailable", "unexpected status %d from %s: is it a Quorate node?", status, node.base)
		return &failure{err: err, maybeApplied: maybeApplied, isLasting: status < 500 && status != 408 && status != 429}
	}
	return nil
}

func rejection(response *http.Response, body []byte) *failure {
	status, problem := response.StatusCode, &Error{}
	if json.Unmarshal(body, problem) != nil || problem.Code == "" {
		// A proxy has replaced the body, and kept the node's headers.
		return &failure{err: errorf("unavailable", "status %d without a problem document", status), maybeApplied: true}
	}
	failed := &failure{err: problem, maybeApplied: status == 500 || status == 504, isLasting: status == 500}
	switch status {
	case http.StatusRequestTimeout:
		problem.Code = "unavailable"
	case http.StatusTooManyRequests:
		// After a 503 there is no need to wait, because another node may succeed.
		seconds, _ := strconv.Atoi(response.Header.Get("Retry-After"))
		failed.retryAfter = time.Duration(seconds) * time.Second
	}
	return failed
}

// silenceLimit fails a read that gets no data. A node reports progress on a watch every 5 s.
type silenceLimit struct {
	body   io.ReadCloser
	cancel context.CancelCauseFunc
}

func (s *silenceLimit) Read(buffer []byte) (int, error) {
	defer time.AfterFunc(15*time.Second, func() { s.cancel(errors.New("the stream is silent")) }).Stop()
	return s.body.Read(buffer)
}

func (s *silenceLimit) Close() error {
	s.cancel(nil)
	return s.body.Close()
}
