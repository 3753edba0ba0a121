// Drives Quorate over HTTP/1.1, with one keep-alive connection per client and no pipelining or retries.

package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"time"
)

type quorate struct {
	address string
	conn    net.Conn
	reader  *bufio.Reader
	// The body of the last response.
	body bytes.Buffer
}

// request fails unless the status is 2xx. The request after a failure uses a new connection.
func (q *quorate) request(method, path, body string) (err error) {
	if q.conn == nil {
		if q.conn, err = net.Dial("tcp", q.address); err != nil {
			return err
		}
		q.reader = bufio.NewReader(q.conn)
	}
	if err = q.exchange(method, path, body); err != nil {
		q.conn.Close()
		q.conn = nil
	}
	return err
}

func (q *quorate) exchange(method, path, body string) error {
	q.conn.SetDeadline(time.Now().Add(requestTimeout))
	length := ""
	if body != "" {
		length = fmt.Sprintf("Content-Length: %d\r\n", len(body))
	}
	_, err := fmt.Fprintf(q.conn, "%s %s HTTP/1.1\r\nHost: %s\r\n%s\r\n%s", method, path, q.address, length, body)
	if err != nil {
		return err
	}
	response, err := http.ReadResponse(q.reader, nil)
	if err != nil {
		return err
	}
	q.body.Reset()
	if _, err = q.body.ReadFrom(response.Body); err == nil && response.StatusCode >= 300 {
		return fmt.Errorf("%s %s: %s", method, path, &q.body)
	}
	return err
}

func (q *quorate) requestJSON(method, path, body string, reply any) error {
	if err := q.request(method, path, body); err != nil {
		return err
	}
	return json.Unmarshal(q.body.Bytes(), reply)
}

func (q *quorate) get(key string) error { return q.request("GET", "/v1/kv/"+key, "") }

func (q *quorate) put(key, value string) error { return q.request("PUT", "/v1/kv/"+key, value) }

// scan decodes the items, because etcd's client does too. A short page need not be the last.
func (q *quorate) scan(start, end string, limit int) (found int, err error) {
	for cursor := ""; ; {
		var page struct {
			Items  []struct{ Key, Value string }
			Cursor string
		}
		path := fmt.Sprintf("/v1/kv?start=%s&end=%s&limit=%d%s", start, end, limit-found, cursor)
		err = q.requestJSON("GET", path, "", &page)
		if found += len(page.Items); err != nil || found >= limit || page.Cursor == "" {
			return found, err
		}
		cursor = "&cursor=" + url.QueryEscape(page.Cursor)
	}
}

func (q *quorate) putAll(values map[string]string) error {
	var ops []map[string]string
	for key, value := range values {
		ops = append(ops, map[string]string{"op": "put", "key": key, "value": value})
	}
	body, _ := json.Marshal(map[string]any{"ops": ops}) // Strings always encode.
	var reply struct{ Results []struct{ Status int } }
	err := q.requestJSON("POST", "/v1/batch", string(body), &reply)
	for _, result := range reply.Results {
		if result.Status >= 300 {
			return fmt.Errorf("a put in a batch failed with status %d", result.Status)
		}
	}
	return err
}
