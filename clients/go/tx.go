package quorate

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// A Tx has the reads and the buffered writes of one run of a [Client.Transact] function. Reads see the run's own
// writes. If a read fails other than with [ErrNotFound], so does the transaction. A Tx is not safe for concurrent use.
type Tx struct {
	ctx    context.Context
	client *Client
	err    error
	// The keys that have been read, with revision 0 if they are missing.
	stored       map[string]Item
	fingerprints map[string]bool
	// The keys that the function has read or listed. A put keeps their expiry.
	known  map[string]bool
	writes map[string][]Op
	// What all reads have in common, for the snapshot of a later run. Nil before the first read.
	prefix         *string
	snapshot       *View
	snapshotPrefix string
	hasReadPresent bool
	hasEnded       bool
}

func newTx(ctx context.Context, client *Client) *Tx {
	return &Tx{ctx: ctx, client: client, stored: map[string]Item{}, fingerprints: map[string]bool{},
		known: map[string]bool{}, writes: map[string][]Op{}}
}

// Get reads a key. A missing key gives [ErrNotFound].
func (tx *Tx) Get(key string) (Item, error) {
	tx.known[key] = true
	own, err := tx.own(Range{Start: key, End: key + "\x00"})
	state, isOwn := own[key]
	var item Item
	if err == nil && !isOwn {
		item, err = tx.read(key)
	}
	switch {
	case err != nil:
		return Item{}, tx.fail(err)
	case state != nil:
		return state.item(false), nil
	case item.Revision == 0:
		return Item{}, errorf(ErrNotFound.Code, "there is no such key")
	}
	item.Value = bytes.Clone(item.Value)
	return item, nil
}

// List returns the keys of a range. The commit depends on the whole range, or on the part that its Limit leaves.
func (tx *Tx) List(keys Range) (items []Item, err error) {
	own, err := tx.own(keys)
	for view, cursor := tx.source(keys), ""; err == nil; {
		var page page
		page, err = view.page(tx.ctx, keys, keys.left(len(items))+len(own), "cursor", cursor, "fingerprint", "true")
		if err == nil {
			tx.fingerprints[page.Fingerprint] = true
		}
		for _, each := range page.Items {
			item := each.item()
			if _, isOwn := own[item.Key]; !isOwn {
				items = append(items, item)
			}
		}
		if cursor = page.Cursor; cursor == "" || keys.left(len(items)) <= 0 {
			break
		}
	}
	if err != nil {
		return nil, tx.fail(err)
	}
	for _, state := range own {
		if state != nil {
			items = append(items, state.item(keys.KeysOnly))
		}
	}
	slices.SortFunc(items, func(a, b Item) int { return strings.Compare(a.Key, b.Key) })
	if keys.Reverse {
		slices.Reverse(items)
	}
	if keys.Limit > 0 {
		items = items[:min(len(items), keys.Limit)]
	}
	for _, item := range items {
		tx.known[item.Key] = true
	}
	return items, nil
}

// Count returns the number of keys that List would return.
func (tx *Tx) Count(keys Range) (int, error) {
	if own, err := tx.own(keys); err != nil || len(own) > 0 || keys.Limit != 0 {
		keys.KeysOnly = true
		items, err := tx.List(keys)
		return len(items), err
	}
	count, err := tx.source(keys).count(tx.ctx, keys, tx.fingerprints)
	return count, tx.fail(err)
}

// Put writes a key. If this run has read or listed the key, it keeps its expiry or lease unless an option sets one.
func (tx *Tx) Put(key string, value []byte, options ...Option) {
	op := OpPut(key, value, options...)
	if tx.known[key] && len(op.expiry()) == 0 {
		op = op.with("ttl", "keep")
	}
	tx.write(op)
}

func (tx *Tx) Delete(key string) { tx.write(OpDelete(key)) }

// Incr adds to a counter. That causes no conflict, unless the run also uses the key in another way.
func (tx *Tx) Incr(key string, by int64, options ...Option) { tx.write(OpIncr(key, by, options...)) }

func (tx *Tx) Touch(key string, options ...Option) { tx.write(OpTouch(key, options...)) }

// Append adds an entry to a log. All logs of a transaction must share one hash tag.
func (tx *Tx) Append(log string, value []byte, options ...Option) {
	tx.write(OpAppend(log, value, options...))
}

func (tx *Tx) fail(err error) error {
	tx.err = cmp.Or(tx.err, err)
	return err
}

func (tx *Tx) write(op Op) {
	if tx.hasEnded {
		panic("quorate: the transaction has ended; use a Tx only within its function")
	}
	earlier := tx.writes[op.key]
	if len(earlier) > 0 && (earlier[0].kind == "append") != (op.kind == "append") {
		tx.fail(errorf("invalid_body", "a transaction cannot both append to the log %q and write its counter", op.key))
	}
	if op.fields["if_match"]+op.fields["if_none_match"]+op.fields["idempotency_key"] != "" {
		tx.fail(errorf("invalid_body", "a write in a transaction takes no condition or idempotency key"))
	}
	// An increment with bounds is kept, because it must still fail the transaction if it leaves them.
	isBounded := func(op Op) bool { return op.fields["min"]+op.fields["max"] != "" }
	if op.overwrites() && !slices.ContainsFunc(earlier, isBounded) {
		earlier = nil
	}
	tx.writes[op.key] = append(earlier, op)
}

func commonPrefix(a, b string) string {
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return a[:n]
}

// source returns the view from which to read a range.
func (tx *Tx) source(keys Range) *View {
	prefix := cmp.Or(keys.Prefix, commonPrefix(keys.Start, keys.End))
	tx.prefix = new(commonPrefix(*cmp.Or(tx.prefix, &prefix), prefix))
	if tx.snapshot != nil && strings.HasPrefix(prefix, tx.snapshotPrefix) {
		return tx.snapshot
	}
	tx.hasReadPresent = true
	return &tx.client.View
}

func (tx *Tx) read(key string) (Item, error) {
	if item, ok := tx.stored[key]; ok {
		return item, nil
	}
	item, err := tx.source(Range{Prefix: key}).Get(tx.ctx, key)
	if err != nil && !errors.Is(err, ErrNotFound) {
		return item, err
	}
	tx.stored[key] = item
	return item, nil
}

// own returns the state of each key of a range that the run has written, and of the entries that it has appended.
func (tx *Tx) own(keys Range) (map[string]*Op, error) {
	states := map[string]*Op{}
	for key, writes := range tx.writes {
		if keys.contains(key) {
			state, err := tx.state(key)
			if err != nil {
				return nil, err
			}
			states[key] = state
		}
		if writes[0].kind != "append" {
			continue
		}
		// An entry's key continues with digits, and ":" is the byte after "9".
		if lowest := max(key+"/0", keys.Prefix, keys.Start); lowest >= key+"/:" || !keys.contains(lowest) {
			continue
		}
		counter, err := tx.read(key)
		if err != nil {
			return nil, err
		}
		last, _ := strconv.Atoi(string(counter.Value))
		for i, entry := range writes {
			if entry.key = fmt.Sprintf("%s/%020d", key, last+1+i); keys.contains(entry.key) {
				states[entry.key] = &entry
			}
		}
	}
	return states, nil
}

// state returns the put that gives a key its state after the writes so far, or nil if it is then missing.
func (tx *Tx) state(key string) (state *Op, err error) {
	if !tx.writes[key][0].overwrites() {
		var item Item
		if item, err = tx.read(key); item.Revision != 0 {
			state = new(OpPut(key, item.Value, WithContentType(item.ContentType), KeepTTL()))
		}
	}
	for _, write := range tx.writes[key] {
		if err == nil {
			state, err = write.appliedTo(state)
		}
	}
	return state, err
}

// mergedWrites returns the writes for the commit, which can write a key only once, except by increments and appends.
func (tx *Tx) mergedWrites() (merged []Op, err error) {
	for _, key := range slices.Sorted(maps.Keys(tx.writes)) {
		writes := tx.writes[key]
		isAbsolute := func(op Op) bool { return op.kind != "incr" && op.kind != "append" }
		if len(writes) > 1 && slices.ContainsFunc(writes, isAbsolute) {
			state, err := tx.state(key)
			if err != nil {
				return nil, err
			}
			writes = []Op{*cmp.Or(state, new(OpDelete(key)))}
		}
		merged = append(merged, writes...)
	}
	return merged, nil
}
