package quorate

import (
	"bufio"
	"context"
	"encoding/json/v2"
	"errors"
	"iter"
	"maps"
	"net/http"
	"strings"
	"time"
)

// A stream counts as stale once it has not been current for this long.
const staleAfter = 30 * time.Second

// An EventType is the kind of an [Event].
type EventType string

const (
	EventPut    EventType = "put"
	EventDelete EventType = "delete"
	EventExpire EventType = "expire"
	// EventSynced means that the watch will miss no change from now on, and has sent the initial keys.
	EventSynced EventType = "synced"
	// EventReset means that you must discard your copy of the keys. They follow again.
	EventReset EventType = "reset"
	// EventProgress means that only other keys have changed, but there is a newer cursor to save.
	EventProgress EventType = "progress"
)

// An Event reports a change of a key, or the state of a watch.
type Event struct {
	Type EventType
	Item
	// Cursor lets another watch resume after this event.
	Cursor string
}

// WatchOptions select one Key or, if that is empty, the keys with Prefix.
type WatchOptions struct {
	Key, Prefix string
	// Initial makes the current keys come first, and an expired cursor give [EventReset] instead of [ErrCursorExpired].
	Initial bool
	Cursor  string
}

var errLeft = errors.New("the loop has ended")

// An emitter passes a value or [ErrStale] to a loop. It returns errLeft once the loop has ended.
type emitter[T any] = func(T, error) error

// stream makes an iterator of a function that runs until it fails.
func (c *Client) stream[T any](ctx context.Context, run func(context.Context, emitter[T]) error) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		ctx, cancel := c.bound(ctx)
		defer cancel()
		err := run(ctx, func(value T, err error) error {
			if ctx.Err() != nil {
				return ended(ctx)
			}
			if !yield(value, err) {
				return errLeft
			}
			return nil
		})
		if err != nil && err != errLeft {
			yield(*new(T), err)
		}
	}
}

// Watch yields changes, once and in order for each key. An error ends it, except [ErrStale], after which it keeps
// trying and then yields [EventSynced].
func (c *Client) Watch(ctx context.Context, options WatchOptions) iter.Seq2[Event, error] {
	return c.stream(ctx, func(ctx context.Context, emit emitter[Event]) error {
		return c.watch(ctx, options, emit)
	})
}

func (c *Client) watch(ctx context.Context, options WatchOptions, emit emitter[Event]) error {
	var outage time.Time
	var hasBegun, isSynced, isQuiet, isStale bool
	var emitErr error
	last, failures := Event{Type: EventReset}, 0
	if options.Cursor != "" {
		last = Event{Type: EventProgress, Cursor: options.Cursor}
	}
	receive := func(event Event) error {
		// Every connection begins with one of these, even if its node then cannot serve it.
		if !hasBegun || (event.Type != EventSynced && event.Type != EventReset) {
			hasBegun, outage, failures = true, time.Time{}, 0
		}
		isNews := true
		switch event.Type {
		case EventSynced:
			isNews, isSynced, isStale = !isSynced, true, false
		case EventReset:
			isNews, isSynced = last.Type != EventReset, false
		case EventProgress:
			isNews = isQuiet && event.Cursor != last.Cursor
		}
		if options.Cursor, isQuiet = event.Cursor, event.Type == EventProgress; isNews {
			last, emitErr = event, emit(event, nil)
		}
		return emitErr
	}
	for ; ; failures++ {
		err := c.watchOnce(ctx, options, receive)
		switch {
		case emitErr != nil:
			return emitErr
		case ctx.Err() != nil:
			return ended(ctx)
		case errors.Is(err, ErrCursorExpired) && options.Initial:
			options.Cursor = ""
		// An error before the first event is not retried, or a wrong endpoint would look like no changes.
		case !hasBegun || !isTemporary(err):
			return err
		case outage.IsZero():
			outage = time.Now()
		case since(outage) >= staleAfter && !isStale:
			isSynced, isStale = false, true
			if err := emit(Event{}, stale(err)); err != nil {
				return err
			}
		}
		sleep(ctx, retryDelay(failures))
	}
}

func stale(cause error) error {
	return errorf(ErrStale.Code, "no changes have arrived for %v (%v)", staleAfter, cause)
}

// watchOnce passes on the events of one connection, and returns the reason for its end.
func (c *Client) watchOnce(ctx context.Context, options WatchOptions, receive func(Event) error) error {
	query := queryOf("key", inURL(options.Key), "prefix", inURL(options.Prefix), "cursor", options.Cursor,
		"initial", flag(options.Initial && options.Cursor == ""))
	call := &call{method: http.MethodGet, path: "/v1/watch", query: query, stream: true}
	reply, err := c.send(ctx, call)
	if err != nil {
		return err
	}
	defer reply.stream.Close()
	fields, lines := map[string]string{}, bufio.NewReader(reply.stream)
	for isFresh := options.Cursor == ""; err == nil; isFresh = false {
		line, failure := lines.ReadString('\n')
		if failure != nil {
			// An event that was cut off is discarded.
			err = errorf("unavailable", "the watch on %s was interrupted: %v", call.node.base, failure)
		} else if name, value, _ := strings.Cut(line[:len(line)-1], ": "); line != "\n" {
			if fields[name] = value; isFresh {
				err = receive(Event{Type: EventReset})
			}
		} else {
			err = c.decode(ctx, fields, receive)
			clear(fields)
		}
	}
	if isTemporary(err) {
		c.endpoints.suspect(call.node)
	}
	return err
}

func (c *Client) decode(ctx context.Context, fields map[string]string, receive func(Event) error) error {
	event := Event{Type: EventType(fields["event"]), Cursor: fields["id"]}
	switch event.Type {
	case EventSynced, EventReset, EventProgress:
		return receive(event)
	case "error":
		problem := &Error{}
		if json.Unmarshal([]byte(fields["data"]), problem) != nil || problem.Is(ErrUnauthenticated) {
			// A node ends the stream when its token is withdrawn. The next connection looks for a new token.
			problem.Code = "unavailable"
		}
		return problem
	case EventPut, EventDelete, EventExpire:
		var data record
		if err := json.Unmarshal([]byte(fields["data"]), &data); err != nil {
			return err
		}
		if event.Item = data.item(); data.ValueOmitted {
			item, err := c.Get(ctx, event.Key)
			if err != nil && !errors.Is(err, ErrNotFound) {
				return err
			}
			if item.Revision != event.Revision {
				// The value is gone, and the event of the newer change follows.
				return nil
			}
			event.Value = item.Value
		}
		return receive(event)
	}
	return nil
}

// Snapshots yields the keys of a prefix at one instant, and again after they have changed. An error ends it, except
// [ErrStale], after which it keeps trying and then yields a state.
func (c *Client) Snapshots(ctx context.Context, prefix string) iter.Seq2[map[string]Item, error] {
	return c.stream(ctx, func(ctx context.Context, emit emitter[map[string]Item]) error {
		// Those of the last state. Nil if that is stale, or if there is none yet.
		var revisions map[string]uint64
		isSynced := false
		// A transaction reaches a watch as separate events, so they only trigger a read of the whole prefix.
		return c.watch(ctx, WatchOptions{Prefix: prefix, Initial: true}, func(event Event, err error) error {
			if err != nil {
				revisions, isSynced = nil, false
				return emit(nil, err)
			}
			isSynced = event.Type == EventSynced || (isSynced && event.Type != EventReset)
			if !isSynced || event.Type == EventProgress || (revisions != nil && shows(revisions, event)) {
				return nil
			}
			started := time.Now()
			state, err := c.readState(ctx, prefix)
			for failures := 0; isTemporary(err) || errors.Is(err, ErrSnapshotExpired); failures++ {
				if since(started) >= staleAfter {
					if started, revisions, err = time.Now(), nil, emit(nil, stale(err)); err != nil {
						return err
					}
				}
				sleep(ctx, retryDelay(failures))
				state, err = c.readState(ctx, prefix)
			}
			previous, pause := revisions, min(time.Second, max(20*time.Millisecond, 2*time.Since(started)))
			revisions = map[string]uint64{}
			for key, item := range state {
				revisions[key] = item.Revision
			}
			if err == nil && (previous == nil || !maps.Equal(previous, revisions)) {
				err = emit(state, nil)
			}
			if err == nil {
				// An atomic read of a busy range delays its writers.
				sleep(ctx, pause)
			}
			return err
		})
	})
}

// shows reports whether the last state was read after the event's change.
func shows(revisions map[string]uint64, event Event) bool {
	if revision, ok := revisions[event.Key]; ok {
		return revision > event.Revision || (revision == event.Revision && event.Type == EventPut)
	}
	return event.Type == EventDelete || event.Type == EventExpire
}

func (c *Client) readState(ctx context.Context, prefix string) (map[string]Item, error) {
	state := map[string]Item{}
	page, err := c.page(ctx, Range{Prefix: prefix}, maxPage)
	if page.Cursor == "" {
		for _, each := range page.Items {
			item := each.item()
			state[item.Key] = item
		}
		return state, err
	}
	for item, err := range c.List(ctx, Range{Prefix: prefix, Snapshot: true}) {
		if err != nil {
			return nil, err
		}
		state[item.Key] = item
	}
	return state, nil
}
