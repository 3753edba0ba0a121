package main

import (
	"bufio"
	"context"
	"encoding/json"
	"net/url"
	"strings"
	"time"
)

// A working watch is never silent for more than 5 s.
const silenceLimit = 15 * time.Second

type Event struct {
	// Type is put, delete, expire, synced, progress or reset. After reset, discard all keys.
	Type  string `json:"-"`
	Key   string `json:"key"`
	Value string `json:"value"`
	// Encoding is utf8, or base64 for a binary value.
	Encoding string `json:"encoding"`
	// ValueOmitted is set for a changed value above 4 KiB. Read it with GET.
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
	body, err := c.open(ctx, node, Request{Method: "GET", Path: "/v1/watch", Query: query})
	if err != nil {
		return err
	}
	defer body.Close()

	// Not a bufio.Scanner, whose lines are limited to 64 KiB.
	reader := bufio.NewReader(body)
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
		switch event := (Event{Type: fields["event"]}); event.Type {
		case "": // A comment.
		case "error":
			problem := &Problem{}
			if err := json.Unmarshal([]byte(fields["data"]), problem); err != nil {
				return err
			}
			return problem
		default:
			if err := json.Unmarshal([]byte(fields["data"]), &event); err != nil {
				return err
			}
			handle(event)
			*cursor = fields["id"]
		}
		clear(fields)
	}
}
