// Drives Quorate over HTTP/1.1, with one keep-alive connection per client and no pipelining or retries.

package main

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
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
	headers := ""
	if body != "" {
		headers = fmt.Sprintf("Content-Length: %d\r\n", len(body))
	}
	_, err := fmt.Fprintf(q.conn, "%s %s HTTP/1.1\r\nHost: %s\r\n%s\r\n%s", method, path, q.address, headers, body)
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
	var ops []keyOp
	for key, value := range values {
		ops = append(ops, keyOp{Op: "put", Key: key, Value: value})
	}
	return q.batch(ops)
}

type keyOp struct {
	Op             string `json:"op"`
	Key            string `json:"key"`
	Value          string `json:"value,omitempty"`
	IdempotencyKey string `json:"idempotency_key,omitempty"`
}

// putBatch writes consecutive keys in one request, with or without an idempotency key each.
func putBatch(isKeyed bool) operation {
	return func(s store, index, keys int) error {
		q, isQuorate := s.(*quorate)
		if !isQuorate && isKeyed {
			return errors.New("idempotency keys need Quorate's HTTP API")
		}
		if !isQuorate {
			values := make(map[string]string, batchKeys)
			for i := range batchKeys {
				values[keyAt((index+i)%keys)] = randomValue()
			}
			return s.putAll(values)
		}
		ops := make([]keyOp, batchKeys)
		for i := range ops {
			ops[i] = keyOp{Op: "put", Key: keyAt((index + i) % keys), Value: randomValue()}
			if isKeyed {
				ops[i].IdempotencyKey = rand.Text()
			}
		}
		return q.batch(ops)
	}
}

func (q *quorate) batch(ops []keyOp) error {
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

type comparison struct {
	Key      string `json:"key"`
	Revision int64  `json:"revision,string"`
}

type txnRequest struct {
	Compare []comparison `json:"compare,omitempty"`
	Success []keyOp      `json:"success"`
}

type txnReply struct {
	Succeeded bool
	Results   []struct {
		Status     int
		Key, Value string
		Revision   int64 `json:",string"`
	}
}

func (q *quorate) txn(request txnRequest) (reply txnReply, err error) {
	body, _ := json.Marshal(request) // Strings and integers always encode.
	err = q.requestJSON("POST", "/v1/txn", string(body), &reply)
	for _, result := range reply.Results {
		if result.Status >= 300 {
			return reply, fmt.Errorf("an operation in a transaction failed with status %d", result.Status)
		}
	}
	return reply, err
}

func (q *quorate) snapshot(keys []string) (records []record, err error) {
	var request txnRequest
	for _, key := range keys {
		request.Success = append(request.Success, keyOp{Op: "get", Key: key})
	}
	reply, err := q.txn(request)
	for _, result := range reply.Results {
		records = append(records, record{result.Key, result.Value, result.Revision})
	}
	return records, err
}

func (q *quorate) commit(records []record) (bool, error) {
	var request txnRequest
	for _, r := range records {
		if r.revision != 0 {
			request.Compare = append(request.Compare, comparison{r.key, r.revision})
		}
		request.Success = append(request.Success, keyOp{Op: "put", Key: r.key, Value: r.value})
	}
	reply, err := q.txn(request)
	return reply.Succeeded, err
}

type quorateMutex struct {
	client      *quorate
	name, lease string
	token       int64
}

// newMutex asks for a lease in the lock's shard, as Quorate's own client does.
func (q *quorate) newMutex(name string) (mutex, error) {
	var lease struct{ ID string }
	err := q.requestJSON("POST", "/v1/leases?near="+name, fmt.Sprintf(`{"ttl":"%ds"}`, leaseSeconds), &lease)
	return &quorateMutex{client: q, name: name, lease: lease.ID}, err
}

func (m *quorateMutex) lock() (int64, error) {
	var reply struct {
		Token int64 `json:",string"`
	}
	path := fmt.Sprintf("/v1/locks/%s?lease=%s&wait=%s", m.name, m.lease, requestTimeout)
	err := m.client.requestJSON("POST", path, "", &reply)
	m.token = reply.Token
	return m.token, err
}

func (m *quorateMutex) unlock() error {
	return m.client.request("DELETE", fmt.Sprintf("/v1/locks/%s?lease=%s&token=%d", m.name, m.lease, m.token), "")
}

func (m *quorateMutex) close() error { return m.client.request("DELETE", "/v1/leases/"+m.lease, "") }

// watch uses a connection of its own. It decodes the events, because etcd's client does too.
func (q *quorate) watch(prefix string, onPut func(key, value string)) error {
	response, err := http.Get("http://" + q.address + "/v1/watch?prefix=" + prefix)
	if err != nil {
		return err
	}
	lines := bufio.NewScanner(response.Body)
	skipTo := func(start string) (found bool) {
		for !found && lines.Scan() {
			found = bytes.HasPrefix(lines.Bytes(), []byte(start))
		}
		return found
	}
	if !skipTo("event: synced") {
		return fmt.Errorf("the watch was not established: %s", response.Status)
	}
	go func() {
		var item struct{ Key, Value string }
		for skipTo("event: put") && skipTo("data:") && json.Unmarshal(lines.Bytes()[len("data:"):], &item) == nil {
			onPut(item.Key, item.Value)
		}
	}()
	return nil
}
