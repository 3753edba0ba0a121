package quorate

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"
)

// A Lease keeps keys alive. The client renews it in the background until it is revoked or lost.
type Lease struct {
	ID     string
	client *Client
	ttl    time.Duration
	// When the last successful grant or renewal was sent. Its response may have taken any time.
	renewed atomic.Pointer[time.Time]
	ctx     context.Context
	end     context.CancelCauseFunc
}

// Lease returns a lease that outlives a crash of this process by ttl, which is at least a second.
// The context limits only this call.
func (c *Client) Lease(ctx context.Context, ttl time.Duration) (*Lease, error) {
	return c.LeaseNear(ctx, ttl, "")
}

// LeaseNear is like [Client.Lease], but stores the lease in a key's shard, which makes puts of that key faster.
func (c *Client) LeaseNear(ctx context.Context, ttl time.Duration, key string) (*Lease, error) {
	return c.grant(ctx, ttl, key, ErrLeaseLost)
}

func (c *Client) grant(ctx context.Context, ttl time.Duration, near string, loss *Error) (*Lease, error) {
	call := &call{method: http.MethodPost, path: "/v1/leases", query: queryOf("near", inURL(near))}
	call.body = jsonBody(object{"ttl": duration(ttl)})
	granted, err := c.fetch[map[string]any](ctx, call)
	if err != nil {
		return nil, err
	}
	lease := &Lease{ID: fmt.Sprint(granted["id"]), client: c, ttl: ttl}
	lease.ctx, lease.end = context.WithCancelCause(context.Background())
	lease.renewed.Store(&call.sent)
	c.tokens.remember(lease.ID, call.owner)
	lose := func(why string) { lease.end(errorf(loss.Code, "the lease %s was lost: %s", lease.ID, why)) }
	// The deadline has a goroutine of its own, so that a renewal that hangs cannot delay it.
	go lease.watchDeadline(lose)
	go lease.keepRenewing(lose)
	return lease, nil
}

// Context ends when the lease is revoked or has ended, or before it can have if renewals fail.
// After a loss, [context.Cause] is [ErrLeaseLost] or [ErrLockLost].
func (l *Lease) Context() context.Context { return l.ctx }

// Held reads the clocks, so after a pause of the process it is false even before the context ends.
func (l *Lease) Held() bool { return l.ctx.Err() == nil && l.timeLeft() > 0 }

// Revoke ends the lease and deletes its keys. If that fails, the lease expires after its TTL.
// It also works with a context that has ended.
func (l *Lease) Revoke(ctx context.Context) error {
	timeout := min(l.client.timeout, l.ttl)
	if !l.Held() {
		// The cluster is probably out of reach, and the caller is waiting to report the loss.
		timeout = time.Second
	}
	l.end(nil)
	call := &call{method: http.MethodDelete, path: "/v1/leases/" + l.ID, lease: l.ID, timeout: timeout}
	if _, err := l.client.send(context.WithoutCancel(ctx), call); !errors.Is(err, ErrLeaseNotFound) {
		return err
	}
	return nil
}

// timeLeft ends a tenth of the TTL early, to allow for clock drift and late timers.
func (l *Lease) timeLeft() time.Duration { return l.ttl - l.ttl/10 - since(*l.renewed.Load()) }

func (l *Lease) watchDeadline(lose func(why string)) {
	defer context.AfterFunc(l.client.life, func() { lose(ErrClosed.Detail) })()
	for l.Held() {
		// A timer does not run while the host is suspended, so the clocks are read at least once a second.
		sleep(l.ctx, min(time.Second, l.timeLeft()))
	}
	lose("it was not renewed in time")
}

func (l *Lease) keepRenewing(lose func(why string)) {
	for sleep(l.ctx, max(l.ttl/3-since(*l.renewed.Load()), retryDelay(1))) && l.Held() {
		call := &call{method: http.MethodPost, path: "/v1/leases/" + l.ID + "/renew", lease: l.ID}
		call.timeout = min(l.client.timeout, l.ttl/4)
		_, err := l.client.send(l.ctx, call)
		if err == nil && l.Held() {
			l.renewed.Store(&call.sent)
		} else if errors.Is(err, ErrLeaseNotFound) {
			lose("it has expired or was revoked")
		}
	}
}
