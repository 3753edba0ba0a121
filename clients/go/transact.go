package quorate

import (
	"context"
	"errors"
	"time"
)

// A snapshot can delay writers, so a function that only reads first has this many runs without one.
const runsBeforeSnapshot = 2

// Transact runs work, and commits its writes if nothing that it has read through tx has changed. Otherwise work runs
// again, until [ErrPreconditionFailed] at the deadline. If work returns an error, nothing is written.
//
// The reads happen at different times, but the commit compares all of them at one instant. If they hold, work has
// seen exactly the state of that instant.
func (c *Client) Transact(ctx context.Context, work func(tx *Tx) error) error {
	timeout, started := c.timeoutOf(ctx), time.Now()
	var prefix *string
	for conflicts, readOnlyRuns := 0, 0; ; conflicts++ {
		tx := newTx(ctx, c)
		release := func() {}
		if prefix != nil && readOnlyRuns >= runsBeforeSnapshot {
			// The function may still succeed without a snapshot.
			if view, done, err := c.openView(ctx, Range{Prefix: *prefix}); err == nil {
				tx.snapshot, tx.snapshotPrefix, release = view, *prefix, done
			}
		}
		if isDone, err := tx.run(work, release); isDone {
			return err
		}
		if prefix, readOnlyRuns = tx.prefix, readOnlyRuns+1; len(tx.writes) > 0 {
			readOnlyRuns = 0
		}
		pause := backoff(conflicts, 2*time.Millisecond, 250*time.Millisecond)
		if since(started)+pause >= timeout-timeout/20 {
			return errorf(ErrPreconditionFailed.Code, "the transaction had a conflict in %d runs", conflicts+1)
		}
		if !sleep(ctx, pause) {
			return ended(ctx)
		}
	}
}

// run runs work once, and commits. It reports false after a conflict.
func (tx *Tx) run(work func(*Tx) error, release func()) (isDone bool, err error) {
	defer release()
	// A function that has ignored the error of a read must not commit what it has made of the missing data.
	if err = work(tx); tx.err != nil && !errors.Is(err, tx.err) {
		err = errors.Join(tx.err, err)
	}
	tx.hasEnded = true
	var writes []Op
	if err == nil {
		writes, err = tx.mergedWrites()
	}
	if tx.snapshot != nil && errors.Is(tx.err, ErrSnapshotExpired) {
		return false, nil
	}
	// Inconsistent reads may have caused an error, so the function runs again if they were. An outage cannot be their
	// result, and another run could repeat a write whose outcome is unknown.
	if isTemporary(err) || (err != nil && tx.ctx.Err() != nil) {
		return true, err
	}
	txn := tx.client.Txn().Then(writes...)
	for key, item := range tx.stored {
		txn.If(IfRevision(key, item.Revision))
	}
	for fingerprint := range tx.fingerprints {
		txn.If(Condition{object{"fingerprint": fingerprint}})
	}
	if len(writes) == 0 && (len(txn.compare) <= 1 || !tx.hasReadPresent) {
		return true, err
	}
	// Without its idempotency key, an unknown outcome does not invite another run, which could apply the writes twice.
	result, failure := txn.Commit(tx.ctx)
	if failure != nil {
		return true, errors.Join(err, withoutKey(failure))
	}
	return result.Succeeded, err
}
