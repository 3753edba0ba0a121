package quorate

import (
	"context"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

const maxPage = 1000

// A Range selects the keys that have Prefix, from Start up to but excluding End. An empty field is no bound.
type Range struct {
	Prefix, Start, End string
	// Limit is the most keys that a list returns. 0 is no limit.
	Limit    int
	Reverse  bool
	KeysOnly bool
	// Snapshot makes all pages of a list or a count show one instant. Otherwise each page has its own.
	Snapshot bool
}

func (r Range) contains(key string) bool {
	return strings.HasPrefix(key, r.Prefix) && key >= r.Start && (r.End == "" || key < r.End)
}

func (r Range) query(more ...string) url.Values {
	return queryOf(append(more, "prefix", inURL(r.Prefix), "start", inURL(r.Start), "end", inURL(r.End))...)
}

// left returns how many more keys the limit allows.
func (r Range) left(found int) int {
	if r.Limit == 0 {
		return maxPage
	}
	return r.Limit - found
}

type page struct {
	Items       []record `json:"items"`
	Count       int      `json:"count"`
	Cursor      string   `json:"cursor"`
	Fingerprint string   `json:"fingerprint"`
	Snapshot    string   `json:"snapshot"`
}

// A View reads keys. That of a [Client] reads the present, and that of [Client.WithView] one instant.
type View struct {
	client   *Client
	snapshot string
}

// Get reads a key. A missing key gives [ErrNotFound].
func (v *View) Get(ctx context.Context, key string) (Item, error) {
	if err := checkKey(key); err != nil {
		return Item{}, err
	}
	query := queryOf("snapshot", v.snapshot)
	reply, err := v.client.send(ctx, &call{method: http.MethodGet, path: "/v1/kv/" + inURL(key), query: query})
	if err != nil {
		return Item{}, err
	}
	number := func(header string) uint64 {
		value, _ := strconv.ParseUint(strings.Trim(reply.header.Get(header), `W/"`), 10, 64)
		return value
	}
	item := Item{Key: key, Value: reply.body, Revision: number("Etag"), Version: number("X-Quorate-Version")}
	item.ContentType, item.Lease = reply.header.Get("Content-Type"), reply.header.Get("X-Quorate-Lease")
	item.ExpiresIn = time.Duration(number("X-Quorate-Expires-In")) * time.Millisecond
	return item, nil
}

// List yields the keys of a range in byte order. An error ends it.
func (v *View) List(ctx context.Context, keys Range) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		err := v.within(ctx, keys, func(v *View) error {
			for found, cursor := 0, ""; ; {
				page, err := v.page(ctx, keys, keys.left(found), "cursor", cursor)
				for _, each := range page.Items {
					if found++; !yield(each.item(), nil) {
						return nil
					}
				}
				if cursor = page.Cursor; cursor == "" || keys.left(found) == 0 {
					return err
				}
			}
		})
		if err != nil {
			yield(Item{}, err)
		}
	}
}

// Count returns the number of keys that List would yield.
func (v *View) Count(ctx context.Context, keys Range) (count int, err error) {
	err = v.within(ctx, keys, func(v *View) error {
		count, err = v.count(ctx, keys, nil)
		return err
	})
	return count, err
}

// count adds the fingerprint of each page to fingerprints, unless that is nil.
func (v *View) count(ctx context.Context, keys Range, fingerprints map[string]bool) (count int, err error) {
	for cursor, fingerprint := "", flag(fingerprints != nil); ; {
		page, err := v.fetchPage(ctx, keys, "count_only", "true", "cursor", cursor, "fingerprint", fingerprint)
		if err != nil {
			return 0, err
		}
		if fingerprints != nil {
			fingerprints[page.Fingerprint] = true
		}
		if count += page.Count; keys.Limit > 0 && count >= keys.Limit {
			return keys.Limit, nil
		}
		if cursor = page.Cursor; cursor == "" {
			return count, nil
		}
	}
}

func (v *View) page(ctx context.Context, keys Range, size int, more ...string) (page, error) {
	more = append(more, "limit", strconv.Itoa(min(size, maxPage)))
	return v.fetchPage(ctx, keys, append(more, "reverse", flag(keys.Reverse), "keys_only", flag(keys.KeysOnly))...)
}

func (v *View) fetchPage(ctx context.Context, keys Range, more ...string) (page, error) {
	query := keys.query(append(more, "snapshot", v.snapshot)...)
	return v.client.fetch[page](ctx, &call{method: http.MethodGet, path: "/v1/kv", query: query})
}

// within runs work on a new snapshot if the range asks for one, and otherwise on this view.
func (v *View) within(ctx context.Context, keys Range, work func(*View) error) error {
	if keys.Snapshot && v.snapshot == "" {
		return v.client.WithView(ctx, keys, work)
	}
	return work(v)
}

// WithView keeps a snapshot of a range while work runs. If it is lost, the view's reads give [ErrSnapshotExpired].
func (c *Client) WithView(ctx context.Context, keys Range, work func(view *View) error) error {
	view, release, err := c.openView(ctx, keys)
	if err != nil {
		return err
	}
	defer release()
	return work(view)
}

func (c *Client) openView(ctx context.Context, keys Range) (view *View, release func(), err error) {
	open := &call{method: http.MethodPost, path: "/v1/snapshots", query: keys.query()}
	opened, err := c.fetch[page](ctx, open)
	if err != nil {
		return nil, nil, err
	}
	path := "/v1/snapshots/" + url.PathEscape(opened.Snapshot)
	renewing, stop := context.WithCancel(c.life)
	go func() {
		// A snapshot ends after a minute without use. The next read reports a renewal that has failed.
		for sleep(renewing, 15*time.Second) {
			_, _ = c.send(renewing, &call{method: http.MethodPost, path: path + "/renew"})
		}
	}()
	return &View{c, opened.Snapshot}, func() {
		stop()
		// A snapshot that is not released ends soon, so this is not worth a long wait.
		_, _ = c.send(c.life, &call{method: http.MethodDelete, path: path, timeout: time.Second})
	}, nil
}
