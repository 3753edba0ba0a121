package main

import (
	"bufio"
	"context"
	"encoding/base64"
	"encoding/json"
	"net/url"
	"strings"
	"time"
)

// A working watch is never silent for more than 5 s.
const silenceLimit = 15 * time.Second

type Event struct {
	// Type is put, delete, expire, synced, progress or reset. After reset, discard all keys.
	Type string
	// Key and Value hold the stored bytes, which need not be UTF-8.
	Key, Value string
}

// eventData is the JSON of an event.
type eventData struct {
	Key, Value, Encoding, Revision string
	KeyEncoding                    string `json:"key_encoding"`
	// ValueOmitted is set for a changed value above 4 KiB.
	ValueOmitted bool `json:"value_omitted"`
}

// Watch calls handle for the keys with a prefix, and then for each change, until the context ends.
func (c *Client) Watch(ctx context.Context, prefix string, handle func(Event)) error {
	cursor := ""
	for {
		node := c.current.Load()
		err := c.stream(ctx, node, prefix, &cursor, handle)
		if hasCode(err, "cursor_expired") {
			cursor = ""
			handle(Event{Type: "reset"})
		} else if !isTransient(err) {
			return err
		} else if err := c.failOver(ctx, node, err); err != nil {
			return err
		}
	}
}

// stream reads server-sent events until the connection fails, and advances the cursor after each complete one.
func (c *Client) stream(ctx context.Context, node int32, prefix string, cursor *string, handle func(Event)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(silenceLimit, cancel)
	defer silence.Stop()

	// `initial` is ignored with a cursor.
	query := url.Values{"prefix": {prefix}, "initial": {"true"}, "cursor": {*cursor}}
	response, err := c.open(ctx, node, Request{Method: "GET", Path: "/v1/watch", Query: query})
	if err != nil {
		return err
	}
	defer response.Body.Close()

	// Not a bufio.Scanner, whose lines are limited to 64 KiB.
	reader := bufio.NewReader(response.Body)
	fields := map[string]string{}
	for {
		silence.Reset(silenceLimit)
		line, err := reader.ReadString('\n')
		if err != nil {
			return err
		}
		if line != "\n" {
			name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
			fields[name] = value
			continue
		}
		switch fields["event"] {
		case "": // A comment.
		case "error":
			problem := &Problem{}
			if err := json.Unmarshal([]byte(fields["data"]), problem); err != nil {
				return err
			}
			return problem
		default:
			event, err := c.decodeEvent(ctx, fields["event"], fields["data"])
			if err != nil {
				return err
			}
			if event != nil {
				handle(*event)
			}
			*cursor = fields["id"]
		}
		clear(fields)
	}
}

// decodeEvent returns nil if the event's value was omitted and has changed again. A later event then follows.
func (c *Client) decodeEvent(ctx context.Context, kind, text string) (*Event, error) {
	var data eventData
	if err := json.Unmarshal([]byte(text), &data); err != nil {
		return nil, err
	}
	key, err := decode(data.Key, data.KeyEncoding)
	if err != nil {
		return nil, err
	}
	if !data.ValueOmitted {
		value, err := decode(data.Value, data.Encoding)
		return &Event{kind, string(key), string(value)}, err
	}
	path := "/v1/kv/" + base64.RawURLEncoding.EncodeToString(key)
	response, err := c.Fetch(ctx, Request{Method: "GET", Path: path, Query: url.Values{"enc": {"b64url"}}})
	if hasCode(err, "key_not_found") {
		return nil, nil
	}
	// A proxy that compresses the response puts W/ before the tag.
	if err != nil || strings.TrimPrefix(response.Header.Get("ETag"), "W/") != `"`+data.Revision+`"` {
		return nil, err
	}
	return &Event{kind, string(key), string(response.Body)}, nil
}

func decode(text, encoding string) ([]byte, error) {
	if encoding == "base64" {
		return base64.StdEncoding.DecodeString(text)
	}
	return []byte(text), nil
}
