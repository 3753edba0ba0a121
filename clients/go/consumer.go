package quorate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"
)

// A consumer's transaction takes no further entry beyond these. The longer it runs, the more likely is a conflict.
const (
	batchEntries = 256
	batchTime    = 100 * time.Millisecond
)

// ConsumeOptions say where a consumer starts and ends.
type ConsumeOptions struct {
	// After is where a consumer without a stored position starts. See [ReadOptions].
	After string
	// UntilCaughtUp makes Consume return once it has processed the entries that the log had at the start.
	UntilCaughtUp bool
}

// Each transaction of a consumer compares the stored cursor, so a repeated commit or a second instance changes nothing.
type consumer struct {
	log     *Log
	key     string
	handle  func(Entry, *Tx) error
	follows bool
}

// handlerError keeps the handler's error from being taken for a failed commit.
type handlerError struct {
	err   error
	index int
}

func (e *handlerError) Error() string { return e.err.Error() }

// Consume calls handle for each entry after the stored position of the consumer with a name, through any outage.
// The writes through tx commit together with the new position, so each entry takes effect once. As in
// [Client.Transact], handle may run more than once. Consume returns when the context ends or handle fails.
func (l *Log) Consume(ctx context.Context, name string, options ConsumeOptions, handle func(Entry, *Tx) error) error {
	key, err := l.consumerKey(name)
	if err != nil {
		return err
	}
	ctx, cancel := l.client.bound(ctx)
	defer cancel()
	var end LogInfo
	if options.UntilCaughtUp {
		if end, err = l.Info(ctx); err != nil {
			return err
		}
	}
	c := consumer{l, key, handle, !options.UntilCaughtUp}
	cursor, err := c.transact(ctx, func(tx *Tx) (string, error) { return c.register(tx, options.After) })
	for err == nil {
		page, failure := l.nextPage(ctx, cursor, c.follows)
		entries := page.entries()
		switch {
		case errors.Is(failure, ErrLogTruncated) || errors.Is(failure, ErrLogRewound):
			// Another instance may have moved on, so that the entries after this cursor were rightly trimmed.
			own := cursor
			if cursor, err = c.transact(ctx, c.stored); err == nil && cursor == own {
				return failure
			}
		case failure != nil || (!c.follows && (len(entries) == 0 || entries[0].Position > end.Last)):
			return failure
		default:
			cursor, err = c.process(ctx, entries, cursor)
		}
	}
	return err
}

// transact returns the cursor that work has found or stored.
func (c consumer) transact(ctx context.Context, work func(*Tx) (string, error)) (string, error) {
	once := func() (cursor string, err error) {
		err = c.log.client.Transact(ctx, func(tx *Tx) (err error) {
			cursor, err = work(tx)
			return err
		})
		return cursor, err
	}
	if c.follows {
		return c.log.client.persist(ctx, once)
	}
	return once()
}

func (c consumer) stored(tx *Tx) (string, error) {
	item, err := tx.Get(c.key)
	if errors.Is(err, ErrNotFound) {
		// Starting over would apply every entry a second time.
		err = errorf(ErrNotFound.Code, "the consumer %q was deleted while it ran", c.key)
	}
	return string(item.Value), err
}

// register returns the stored cursor. A new consumer stores its start, so that no trim passes it.
func (c consumer) register(tx *Tx, after string) (string, error) {
	if cursor, err := c.stored(tx); !errors.Is(err, ErrNotFound) {
		return cursor, err
	}
	page, err := c.log.page(tx.ctx, after, 0)
	start := page.Cursor
	if len(page.Entries) > 0 {
		start = strconv.FormatInt(page.Entries[0].Position-1, 10)
	}
	tx.Put(c.key, []byte(start), WithContentType("text/plain"))
	return start, err
}

// process handles the entries that follow cursor. It returns the stored cursor, which another instance may have moved.
func (c consumer) process(ctx context.Context, entries []Entry, cursor string) (string, error) {
	for size := batchEntries; len(entries) > 0; {
		batch := entries[:min(size, len(entries))]
		next, err := c.transact(ctx, func(tx *Tx) (string, error) { return c.handleAll(tx, batch, cursor) })
		failed, isFromHandler := errors.AsType[*handlerError](err)
		switch {
		case err == nil:
			handled := slices.IndexFunc(entries, func(entry Entry) bool { return entry.Cursor == next }) + 1
			if cursor, entries = next, entries[handled:]; handled == 0 {
				return cursor, nil
			}
		case isFromHandler:
			// The stored position then shows which entry the handler fails on.
			_, _ = c.process(ctx, batch[:failed.index], cursor)
			return "", failed.err
		case ctx.Err() != nil || isTemporary(err) || errors.Is(err, ErrNotFound):
			return "", err
		case len(batch) == 1 && !errors.Is(err, ErrPreconditionFailed):
			return "", fmt.Errorf("committing entry %d: %w", batch[0].Position, err)
		default:
			// The commit was refused because of one of the entries or their number, or its conflicts went on.
			size = max(1, len(batch)/2)
		}
	}
	return cursor, nil
}

func (c consumer) handleAll(tx *Tx, entries []Entry, cursor string) (string, error) {
	if stored, err := c.stored(tx); err != nil || stored != cursor {
		return stored, err
	}
	started := time.Now()
	for i := 0; i < len(entries) && (i == 0 || time.Since(started) < batchTime); i++ {
		if tx.ctx.Err() != nil {
			return "", ended(tx.ctx)
		}
		entry := entries[i]
		// The handler may change the value, and run again.
		entry.Value = slices.Clone(entry.Value)
		if err := c.handle(entry, tx); isTemporary(err) && !errors.Is(err, ErrOutcomeUnknown) {
			// After an outage the handler runs again, unless that could repeat a write of its own.
			return "", err
		} else if err != nil {
			return "", &handlerError{err, i}
		}
		cursor = entry.Cursor
	}
	tx.Put(c.key, []byte(cursor), WithContentType("text/plain"), NoTTL())
	return cursor, nil
}
