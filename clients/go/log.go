package quorate

import (
	"context"
	"iter"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// How long a node holds a follower's request. A silent node is noticed only afterwards.
const logPoll = 5 * time.Second

// A Log is a sequence of entries, numbered from 1 in the order of their commits.
type Log struct {
	client     *Client
	name, path string
}

// An Entry is an element of a [Log].
type Entry struct {
	Position int64
	// Cursor is better to save than Position: it also reveals that a restore has set the log back.
	Cursor      string
	Value       []byte
	ContentType string
	AppendedAt  time.Time
}

// ReadOptions say where a reader starts and ends.
type ReadOptions struct {
	// After is a cursor, a position, "oldest" or "latest". By default, a reader starts at entry 1.
	After string
	// Follow makes the reader wait for more entries, through any outage.
	Follow bool
}

// LogInfo has the positions of the oldest entry that is left (or 0), of the latest entry, and of each consumer.
type LogInfo struct {
	First, Last int64
	Consumers   map[string]int64
}

type logPage struct {
	Entries   []record `json:"entries"`
	First     int64    `json:"first,string"`
	Last      int64    `json:"last,string"`
	Cursor    string   `json:"cursor"`
	Consumers []struct {
		Name     string `json:"name"`
		Position int64  `json:"position,string"`
	} `json:"consumers"`
}

func (p logPage) entries() (entries []Entry) {
	for _, each := range p.Entries {
		entry := Entry{each.Position, each.Cursor, each.item().Value, each.ContentType, time.Time{}}
		if each.AppendedAt != 0 {
			entry.AppendedAt = time.UnixMilli(each.AppendedAt)
		}
		entries = append(entries, entry)
	}
	return entries
}

// Log returns the log with a name, which must contain a hash tag, as "{orders}" does.
func (c *Client) Log(name string) *Log { return &Log{c, name, "/v1/logs/" + inURL(name)} }

// Append adds an entry, and returns its position.
func (l *Log) Append(ctx context.Context, value []byte, options ...Option) (int64, error) {
	result, err := l.client.write(ctx, OpAppend(l.name, value, options...))
	return result.Number, err
}

// Read yields the entries. It never skips or repeats one, and ends with [ErrLogTruncated] or [ErrLogRewound] instead.
func (l *Log) Read(ctx context.Context, options ReadOptions) iter.Seq2[Entry, error] {
	return l.client.stream(ctx, func(ctx context.Context, emit emitter[Entry]) error {
		page, err := l.nextPage(ctx, options.After, options.Follow)
		for last := page.Last; err == nil && (options.Follow || len(page.Entries) > 0); {
			for _, entry := range page.entries() {
				if err := emit(entry, nil); err != nil || (entry.Position == last && !options.Follow) {
					return err
				}
			}
			page, err = l.nextPage(ctx, page.Cursor, options.Follow)
		}
		return err
	})
}

func (l *Log) Info(ctx context.Context) (LogInfo, error) {
	page, err := l.page(ctx, "latest", 0, "consumers", "true")
	info := LogInfo{page.First, page.Last, map[string]int64{}}
	for _, consumer := range page.Consumers {
		info.Consumers[consumer.Name] = consumer.Position
	}
	return info, err
}

// Trim deletes the entries below a position, but none that a consumer has yet to process. It returns their number.
func (l *Log) Trim(ctx context.Context, before int64) (int, error) {
	return l.client.deletePages(ctx, l.path, queryOf("before", strconv.FormatInt(before, 10)))
}

// Delete deletes all entries and consumers. A later append continues the numbering.
func (l *Log) Delete(ctx context.Context) (int, error) {
	return l.client.deletePages(ctx, l.path, queryOf())
}

// DeleteConsumer deletes a consumer's position, and reports whether there was one.
func (l *Log) DeleteConsumer(ctx context.Context, name string) (bool, error) {
	key, err := l.consumerKey(name)
	if err != nil {
		return false, err
	}
	return l.client.Delete(ctx, key)
}

func (l *Log) consumerKey(name string) (string, error) {
	if name == "" || strings.Contains(name, "/") {
		return "", errorf("invalid_argument", "a consumer's name must not be empty or have a slash")
	}
	return l.name + "/.consumers/" + name, nil
}

func (l *Log) page(ctx context.Context, after string, wait time.Duration, more ...string) (logPage, error) {
	query := queryOf(append(more, "after", after, "limit", strconv.Itoa(maxPage))...)
	if wait > 0 {
		query.Set("wait", duration(wait))
	}
	return l.client.fetch[logPage](ctx, &call{method: http.MethodGet, path: l.path, query: query, wait: wait})
}

func (l *Log) nextPage(ctx context.Context, cursor string, follows bool) (logPage, error) {
	if !follows {
		return l.page(ctx, cursor, 0)
	}
	return l.client.persist(ctx, func() (logPage, error) { return l.page(ctx, cursor, logPoll) })
}
