package quorate

import (
	"cmp"
	"context"
	"io"
	"math/rand/v2"
	"net/http"
	"sync/atomic"
	"time"
)

const probeTimeout = 2 * time.Second

type endpoint struct {
	base string
	// Set from a failure until a probe succeeds, so that no call has to find out whether the node is back.
	isSuspect atomic.Bool
	inFlight  atomic.Int32
}

// endpoints spreads the calls over the nodes that work, and decides which cluster they are meant for.
// An address is no identity, because a node of another cluster can take it over.
type endpoints struct {
	life      context.Context
	transport *http.Transport
	all       []*endpoint
	turn      atomic.Uint32
	cluster   atomic.Pointer[string]
	// Has an element while one call probes the endpoints for all others.
	discovering chan struct{}
}

func newEndpoints(life context.Context, transport *http.Transport, bases []string, cluster string) *endpoints {
	e := &endpoints{life: life, transport: transport, discovering: make(chan struct{}, 1)}
	for _, base := range bases {
		e.all = append(e.all, &endpoint{base: base})
	}
	e.turn.Store(rand.Uint32())
	if cluster != "" {
		e.cluster.Store(&cluster)
	}
	return e
}

func (e *endpoints) clusterID() string {
	if id := e.cluster.Load(); id != nil {
		return *id
	}
	return ""
}

// isOurs reports whether a response names the client's cluster. A client that has none yet adopts it.
func (e *endpoints) isOurs(cluster string) bool {
	if e.cluster.Load() == nil {
		e.cluster.CompareAndSwap(nil, new(cluster))
	}
	return cluster == e.clusterID()
}

// next returns the endpoint with the fewest calls in flight, so that a faster node gets more. If all others are
// suspects, it takes the one after the call's previous attempt.
func (e *endpoints) next(previous *endpoint) (best *endpoint) {
	count := uint32(len(e.all))
	first := e.turn.Add(1) % count
	fallback := e.all[first]
	for i := range count {
		each := e.all[(first+i)%count]
		if each == previous {
			fallback = e.all[(first+i+1)%count]
		} else if !each.isSuspect.Load() && (best == nil || each.inFlight.Load() < best.inFlight.Load()) {
			best = each
		}
	}
	return cmp.Or(best, fallback)
}

func (e *endpoints) suspect(node *endpoint) {
	if len(e.all) == 1 || node.isSuspect.Swap(true) {
		return
	}
	go func() {
		for sleep(e.life, time.Second) {
			// A proxy may not forward this path, and respond 404 for ever.
			status, cluster := e.probe(e.life, node, "/readyz?serving")
			if status != 0 && status < 500 && (cluster == "" || cluster == e.clusterID()) {
				node.isSuspect.Store(false)
				return
			}
		}
	}()
}

// probe returns the status of a response, or 0 if there is none, and the cluster that it names.
func (e *endpoints) probe(ctx context.Context, node *endpoint, path string) (int, string) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	request, _ := http.NewRequestWithContext(ctx, http.MethodGet, node.base+path, nil) // New has parsed the URL.
	response, err := e.transport.RoundTrip(request)
	if err != nil {
		return 0, ""
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, response.Body)
	return response.StatusCode, response.Header.Get("X-Quorate-Cluster")
}

// discover adopts the cluster of most endpoints, so that one wrong address cannot receive the writes.
func (e *endpoints) discover(ctx context.Context, limit time.Duration) *Error {
	if len(e.all) == 1 || e.clusterID() != "" {
		return nil
	}
	select {
	case e.discovering <- struct{}{}:
		defer func() { <-e.discovering }()
	case <-ctx.Done():
		return ended(ctx)
	}
	if e.clusterID() != "" {
		return nil
	}
	probing, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	type reply struct {
		node    *endpoint
		cluster string
	}
	replies := make(chan reply, len(e.all))
	for _, node := range e.all {
		go func() {
			_, cluster := e.probe(probing, node, "/livez")
			replies <- reply{node, cluster}
		}()
	}
	clusters, votes, best := map[*endpoint]string{}, map[string]int{}, ""
	for i := 0; i < len(e.all) && 2*votes[best] <= len(e.all); i++ {
		if each := <-replies; each.cluster != "" {
			clusters[each.node] = each.cluster
			if votes[each.cluster]++; votes[each.cluster] > votes[best] {
				best = each.cluster
			}
		}
	}
	switch {
	case ctx.Err() != nil:
		return ended(ctx)
	case best == "":
		return nil
	case 2*votes[best] <= len(clusters):
		return errorf(ErrWrongCluster.Code, "the endpoints belong to different clusters: %v", votes)
	}
	e.isOurs(best)
	for _, node := range e.all {
		if clusters[node] != best {
			e.suspect(node)
		}
	}
	return nil
}
