package quorate

import (
	"context"
	"encoding/json/v2"
	"errors"
	"iter"
	"net/http"
	"time"
)

// How long a node holds one request of a waiter. The place in the queue belongs to the lease, and outlasts the request.
const lockPoll = 5 * time.Second

// A Lock is a held lock. It has a lease of its own.
type Lock struct {
	Name string
	// Token is the fencing token, which is higher than that of every earlier holder.
	Token uint64
	lease *Lease
}

// A LockFunc runs while a lock is held. It must stop its work when the context ends.
type LockFunc = func(ctx context.Context, lock *Lock) error

// Context ends when the lock is released or lost, and before another holder can get it.
// After a loss, [context.Cause] is [ErrLockLost].
func (l *Lock) Context() context.Context { return l.lease.ctx }

// Held is like [Lease.Held].
func (l *Lock) Held() bool { return l.lease.Held() }

// Release frees the lock. If that fails, the lock expires after its TTL. It also works with a context that has ended.
func (l *Lock) Release(ctx context.Context) error { return l.lease.Revoke(ctx) }

// WithLock waits for a lock, runs work and releases the lock. ttl is how long the lock outlives a holder that has
// crashed. If the lock is lost, the context of work ends before another holder can begin, and the error is
// [ErrLockLost].
func (c *Client) WithLock(ctx context.Context, name string, ttl time.Duration, work LockFunc) error {
	lock, err := c.Lock(ctx, name, ttl)
	if err != nil {
		return err
	}
	return lock.run(ctx, work)
}

func (l *Lock) run(ctx context.Context, work LockFunc) error {
	defer l.Release(ctx)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(l.Context(), func() { cancel(context.Cause(l.Context())) })()
	err := work(ctx, l)
	if !l.Held() {
		<-l.Context().Done()
		if loss := context.Cause(l.Context()); errors.Is(loss, ErrLockLost) && !errors.Is(err, loss) {
			return errors.Join(loss, err)
		}
	}
	return err
}

// Lock waits for a lock until the context ends, also through an outage. The lock then stays held until it is released or lost.
func (c *Client) Lock(ctx context.Context, name string, ttl time.Duration) (*Lock, error) {
	return c.acquire(ctx, name, "", ttl, true)
}

// TryLock is like [Client.Lock], but gives [ErrLockHeld] instead of waiting.
func (c *Client) TryLock(ctx context.Context, name string, ttl time.Duration) (*Lock, error) {
	return c.acquire(ctx, name, "", ttl, false)
}

func (c *Client) acquire(ctx context.Context, name, holder string, ttl time.Duration, waits bool) (*Lock, error) {
	if err := checkKey(name); err != nil {
		return nil, err
	}
	ctx, cancel := c.bound(ctx)
	defer cancel()
	once := func() (*Lease, error) { return c.grant(ctx, ttl, name, ErrLockLost) }
	grant := once
	if waits {
		grant = func() (*Lease, error) { return c.persist(ctx, once) }
	}
	lease, err := grant()
	for err == nil {
		call := &call{method: http.MethodPost, path: "/v1/locks/" + inURL(name), lease: lease.ID}
		call.query, call.body = queryOf("lease", lease.ID), jsonBody(object{"holder": holder})
		if waits {
			call.wait, call.timeout = lockPoll, c.timeout
			call.query = queryOf("lease", lease.ID, "keep_place", "true", "wait", duration(lockPoll))
		}
		acquired, failure := c.fetch[struct {
			Token uint64 `json:"token,string"`
		}](ctx, call)
		problem, _ := errors.AsType[*Error](failure)
		switch {
		case failure == nil && lease.Held():
			return &Lock{name, acquired.Token, lease}, nil
		case failure == nil || errors.Is(failure, ErrLeaseNotFound) || (waits && !lease.Held()):
			// The former lease may still be in the queue, where the new one would wait behind it.
			_ = lease.Revoke(ctx)
			lease, err = grant()
		case waits && isTemporary(failure):
			sleep(ctx, retryDelay(2))
		case !waits || !errors.Is(failure, ErrLockHeld) || problem.Reason == "not_a_lock":
			_ = lease.Revoke(ctx)
			err = failure
		}
	}
	return nil, err
}

// An Election has as its leader the holder of the lock with the election's name.
type Election struct {
	client *Client
	name   string
}

func (c *Client) Election(name string) *Election { return &Election{c, name} }

// Campaign waits until this candidate is the leader, and then is like [Client.WithLock].
func (e *Election) Campaign(ctx context.Context, candidate string, ttl time.Duration, work LockFunc) error {
	lock, err := e.client.acquire(ctx, e.name, candidate, ttl, true)
	if err != nil {
		return err
	}
	return lock.run(ctx, work)
}

// Leader returns the leader's candidate, or [ErrNotFound] if there is no leader.
func (e *Election) Leader(ctx context.Context) (string, error) {
	item, err := e.client.Get(ctx, e.name)
	if err != nil {
		return "", err
	}
	return holderOf(item)
}

// Observe yields the current leader and then every change, with "" for none. Its errors are those of [Client.Watch].
func (e *Election) Observe(ctx context.Context) iter.Seq2[string, error] {
	return e.client.stream(ctx, func(ctx context.Context, emit emitter[string]) error {
		if err := checkKey(e.name); err != nil {
			return err
		}
		leader, isReported := "", false
		return e.client.watch(ctx, WatchOptions{Key: e.name, Initial: true}, func(event Event, err error) error {
			previous := leader
			switch event.Type {
			case "":
				isReported = false
				return emit("", err)
			case EventReset:
				leader, isReported = "", false
				return nil
			case EventPut:
				leader, err = holderOf(event.Item)
			case EventDelete, EventExpire:
				leader = ""
			}
			if err != nil || (isReported && leader == previous) {
				return err
			}
			isReported = true
			return emit(leader, nil)
		})
	})
}

func holderOf(item Item) (string, error) {
	var value struct {
		Holder *string `json:"holder"`
	}
	if json.Unmarshal(item.Value, &value) != nil || value.Holder == nil {
		return "", errorf("conflict", "the value of %q is not a lock", item.Key)
	}
	return *value.Holder, nil
}
