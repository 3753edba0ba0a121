package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/url"
	"time"
)

const leaseTTL = 10 * time.Second

// WithLock waits for a lock and calls work with its fencing token. The lock can be lost at any time, so fence every
// write. The context of work ends once the lease is known to have ended.
func (c *Client) WithLock(ctx context.Context, name string, work func(ctx context.Context, token string) error) error {
	var lease struct{ ID string }
	// The API takes an integer with one unit, so it rejects the "1m0s" of Duration.String.
	ttl := map[string]string{"ttl": fmt.Sprintf("%dms", leaseTTL.Milliseconds())}
	if err := c.JSON(ctx, Request{Method: "POST", Path: "/v1/leases"}, ttl, &lease); err != nil {
		return err
	}
	// Ending the lease releases the lock. If this fails, the lease expires.
	defer c.Do(context.WithoutCancel(ctx), Request{Method: "DELETE", Path: "/v1/leases/" + lease.ID})

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { cancel(c.renew(ctx, lease.ID)) }()

	query := url.Values{"lease": {lease.ID}, "wait": {"5s"}, "keep_place": {"true"}}
	acquire := Request{Method: "POST", Path: "/v1/locks/" + name, Query: query, Wait: 5 * time.Second}
	for {
		var lock struct{ Token string }
		err := c.JSON(ctx, acquire, struct{}{}, &lock)
		if err == nil {
			return work(ctx, lock.Token)
		}
		var p *Problem
		if !errors.As(err, &p) || p.Code != "lock_held" || p.Reason == "not_a_lock" {
			return err
		}
	}
}

// renew keeps a lease alive until it or the context ends.
func (c *Client) renew(ctx context.Context, lease string) error {
	for sleep(ctx, leaseTTL/3) == nil {
		_, err := c.Do(ctx, Request{Method: "POST", Path: "/v1/leases/" + lease + "/renew"})
		if err != nil && ctx.Err() == nil {
			log.Printf("could not renew the lease: %v", err)
			if !isTransient(err) {
				return err
			}
		}
	}
	return ctx.Err()
}
