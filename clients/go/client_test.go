package quorate

// Tests what is particular to the Go library, on stand-ins for nodes. test/e2e/languages has the scenarios on real ones.

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"
)

func node(t *testing.T, handle http.HandlerFunc) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Quorate-Cluster", "c")
		handle(w, r)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func connect(t *testing.T, config Config) *Client {
	config.ClusterID = "c"
	client, err := New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

func TestAvoidsHungNodeDespiteShortDeadlines(t *testing.T) {
	var hangs atomic.Int32
	hung := node(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/readyz" {
			hangs.Add(1)
		}
		<-r.Context().Done()
	})
	client := connect(t, Config{Endpoints: []string{hung, node(t, func(http.ResponseWriter, *http.Request) {})}})
	for range 10 {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		_, _ = client.Get(ctx, "key")
		cancel()
	}
	if hangs.Load() != 1 {
		t.Errorf("the hung node got %d calls", hangs.Load())
	}
}

func TestCallsOfStreamIgnoreItsDeadline(t *testing.T) {
	down := node(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) })
	client := connect(t, Config{Endpoints: []string{down}, Timeout: 200 * time.Millisecond})
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	for _, err := range client.Watch(ctx, WatchOptions{}) {
		if !isTemporary(err) || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
	}
}

func TestCancelledWriteHasUnknownOutcome(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	client := connect(t, Config{Endpoints: []string{node(t, func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		cancel()
		<-r.Context().Done()
	})}})
	if _, err := client.Put(ctx, "key", nil); !errors.Is(err, ErrOutcomeUnknown) || !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	if _, err := client.Put(ctx, "key", nil); errors.Is(err, ErrOutcomeUnknown) || !errors.Is(err, context.Canceled) {
		t.Errorf("got %v for a write that was not sent", err)
	}
}

func TestWriteAfterTransactionPanics(t *testing.T) {
	var kept *Tx
	_ = connect(t, Config{Endpoints: []string{node(t, nil)}}).Transact(t.Context(), func(tx *Tx) error {
		kept = tx
		return nil
	})
	defer func() {
		if recover() == nil {
			t.Error("the write was dropped silently")
		}
	}()
	kept.Put("key", nil)
}
