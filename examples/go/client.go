// A small client for Quorate's HTTP API. docs/applications/other-languages.md explains the rules that it follows.

package main

import (
	"bytes"
	"context"
	cryptorand "crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"log"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync/atomic"
	"time"
)

const retryFor = 30 * time.Second

// Problem is an error response. Branch on Code.
type Problem struct {
	Status     int    `json:"status"`
	Code       string `json:"code"`
	Detail     string `json:"detail"`
	Reason     string `json:"reason"`
	retryAfter time.Duration
}

func (p *Problem) Error() string { return p.Code + ": " + p.Detail }

func hasCode(err error, code string) bool {
	var p *Problem
	return errors.As(err, &p) && p.Code == code
}

func isTransient(err error) bool {
	var p *Problem
	return !errors.As(err, &p) || slices.Contains([]int{429, 502, 503, 504}, p.Status)
}

// Client is safe for concurrent use.
type Client struct {
	Endpoints []string
	Token     string
	HTTP      *http.Client
	current   atomic.Int32
}

type Request struct {
	Method, Path string
	Query        url.Values
	Header       http.Header
	Body         []byte
	// Wait is added to the time limit of each attempt.
	Wait time.Duration
}

type Response struct {
	Header http.Header
	Body   []byte
}

// Do is like Fetch, but returns only the body.
func (c *Client) Do(ctx context.Context, r Request) ([]byte, error) {
	response, err := c.Fetch(ctx, r)
	return response.Body, err
}

// Fetch sends a request, and repeats it on the next node after a transient failure. A write is applied at most once.
// If it still fails after retryFor, the last error is returned, and a write may or may not have been applied.
func (c *Client) Fetch(ctx context.Context, r Request) (Response, error) {
	header := http.Header{}
	// Every attempt has the same key. A batch takes one in each operation instead.
	if r.Method != "GET" && r.Path != "/v1/batch" {
		header.Set("Idempotency-Key", randomID())
	}
	maps.Copy(header, r.Header)
	r.Header = header
	deadline := time.Now().Add(retryFor)
	for {
		node := c.current.Load()
		response, err := c.attempt(ctx, node, r)
		if err == nil || !isTransient(err) || time.Now().After(deadline) {
			return response, err
		}
		if err := c.failOver(ctx, node, err); err != nil {
			return Response{}, err
		}
	}
}

// JSON is like Do, with `in` as the request's body and the response decoded into `out`.
func (c *Client) JSON(ctx context.Context, r Request, in, out any) (err error) {
	if r.Body, err = json.Marshal(in); err != nil {
		return err
	}
	body, err := c.Do(ctx, r)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, out)
}

func (c *Client) attempt(ctx context.Context, node int32, r Request) (Response, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second+r.Wait)
	defer cancel()
	response, err := c.open(ctx, node, r)
	if err != nil {
		return Response{}, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return Response{response.Header, body}, err
}

// open sends a request to one node, and returns a successful response, whose body the caller must close.
func (c *Client) open(ctx context.Context, node int32, r Request) (*http.Response, error) {
	// The node gives up before this client does, so that it can say why.
	query := url.Values{"timeout": {"2s"}}
	maps.Copy(query, r.Query)
	target := url.URL{Path: r.Path, RawQuery: query.Encode()}
	request, err := http.NewRequestWithContext(ctx, r.Method, c.Endpoints[node]+target.String(), bytes.NewReader(r.Body))
	if err != nil {
		return nil, err
	}
	maps.Copy(request.Header, r.Header)
	if c.Token != "" {
		request.Header.Set("Authorization", "Bearer "+c.Token)
	}
	response, err := c.HTTP.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode < 400 {
		return response, nil
	}
	defer response.Body.Close()
	seconds, _ := strconv.Atoi(response.Header.Get("Retry-After"))
	problem := &Problem{response.StatusCode, "http_error", response.Status, "", time.Duration(seconds) * time.Second}
	// An error from a proxy is not JSON, and keeps the fields above.
	_ = json.NewDecoder(response.Body).Decode(problem)
	return nil, problem
}

// failOver selects the next node and pauses. It fails only if the context has ended.
func (c *Client) failOver(ctx context.Context, node int32, cause error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	log.Printf("%s failed; trying the next node: %v", c.Endpoints[node], cause)
	c.current.Store((node + 1) % int32(len(c.Endpoints)))
	delay := 50*time.Millisecond + rand.N(200*time.Millisecond)
	var p *Problem
	if errors.As(cause, &p) {
		delay += p.retryAfter
	}
	return sleep(ctx, delay)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

func randomID() string {
	id := make([]byte, 16)
	cryptorand.Read(id)
	return hex.EncodeToString(id)
}
