package quorate

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"net/url"
	"strings"
)

// Put writes a key, and returns its new revision and version.
func (c *Client) Put(ctx context.Context, key string, value []byte, options ...Option) (Item, error) {
	// OpPut copies the value, because net/http may still read it after a failed attempt has returned.
	result, err := c.write(ctx, OpPut(key, value, options...))
	return result.Item, err
}

// Delete deletes a key, and reports whether it existed.
func (c *Client) Delete(ctx context.Context, key string, options ...Option) (bool, error) {
	_, err := c.write(ctx, OpDelete(key, options...))
	if errors.Is(err, ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// Incr adds to a counter, and returns the sum. A missing key counts as 0.
func (c *Client) Incr(ctx context.Context, key string, by int64, options ...Option) (int64, error) {
	result, err := c.write(ctx, OpIncr(key, by, options...))
	return result.Number, err
}

// Touch sets a key's expiry to [WithTTL], [WithExpiresAt] or [NoTTL]. A missing key gives [ErrNotFound].
func (c *Client) Touch(ctx context.Context, key string, options ...Option) (Item, error) {
	result, err := c.write(ctx, OpTouch(key, options...))
	return result.Item, err
}

// DeletePrefix deletes all keys with a prefix, not atomically, and returns their number.
func (c *Client) DeletePrefix(ctx context.Context, prefix string) (int, error) {
	return c.deletePages(ctx, "/v1/kv", Range{Prefix: prefix}.query())
}

// DeleteRange is like DeletePrefix, for the keys from start up to but excluding end.
func (c *Client) DeleteRange(ctx context.Context, start, end string) (int, error) {
	return c.deletePages(ctx, "/v1/kv", Range{Start: start, End: end}.query())
}

func checkKey(key string) error {
	if key == "" {
		return errorf("invalid_key", "a key must not be empty")
	}
	return nil
}

func idempotencyKeyOf(op Op) (string, error) {
	key := cmp.Or(op.fields["idempotency_key"], rand.Text())
	if !isWord(key) {
		return "", errorf("invalid_argument", "an idempotency key must consist of visible ASCII characters")
	}
	return key, nil
}

func (c *Client) write(ctx context.Context, op Op) (Result, error) {
	key, err := idempotencyKeyOf(op)
	if err = cmp.Or(checkKey(op.key), err); err != nil {
		return Result{}, err
	}
	call := &call{method: strings.ToUpper(op.kind), path: "/v1/kv/" + inURL(op.key), query: queryOf(), body: op.value}
	call.header, call.idempotencyKey, call.lease = http.Header{}, key, op.fields["lease"]
	if op.kind != "put" && op.kind != "delete" {
		call.method = http.MethodPost
		call.query.Set("op", op.kind)
	}
	for name, value := range op.fields {
		switch name {
		case "if_match", "if_none_match":
			if value != "*" {
				value = `"` + value + `"`
			}
			call.header.Set(strings.ReplaceAll(name, "_", "-"), value)
		case "idempotency_key":
		default:
			call.query.Set(name, value)
		}
	}
	reply, err := c.fetch[record](ctx, call)
	if err != nil {
		return Result{}, err
	}
	reply.Key, reply.KeyEncoding = op.key, ""
	return reply.result(op), nil
}

// deletePages repeats a deletion of a range or a log until it is complete.
func (c *Client) deletePages(ctx context.Context, path string, query url.Values) (deleted int, err error) {
	for {
		page, err := c.fetch[struct {
			Deleted int    `json:"deleted"`
			More    bool   `json:"more"`
			Cursor  string `json:"cursor"`
		}](ctx, &call{method: http.MethodDelete, path: path, query: query, idempotencyKey: rand.Text()})
		if deleted += page.Deleted; err != nil || !page.More {
			return deleted, withoutKey(err)
		}
		if query.Del("cursor"); page.Cursor != "" {
			query.Set("cursor", page.Cursor)
		}
	}
}
