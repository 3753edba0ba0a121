// etcd's nearest equivalents of Quorate's logs and bounded counters, for ../rules.ts.

package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// Never reached, so that every call has to write.
	quotaMax = 1 << 40
	// A value of the feed begins with the time at which it was sent, in nanoseconds since the start.
	stampBytes = 16
)

// feed has all clients create keys under one prefix, which one watcher reads back in the order of their revisions.
func feed(stores []txnStore, _ int) (scenario, error) {
	prefix, start := fmt.Sprintf("feed/%x/", rand.Uint32()), time.Now()
	var issued, written atomic.Int64
	var guard sync.Mutex
	var lags []time.Duration
	err := stores[0].watch(prefix, func(_, value string) {
		sent, _ := strconv.ParseInt(value[:stampBytes], 10, 64)
		guard.Lock()
		defer guard.Unlock()
		lags = append(lags, time.Since(start)-time.Duration(sent))
	})
	received := func() []time.Duration {
		guard.Lock()
		defer guard.Unlock()
		return slices.Clone(lags)
	}
	return scenario{
		operate: func(client int) error {
			value := fmt.Sprintf("%0*d%s", stampBytes, time.Since(start), randomValue()[stampBytes:])
			err := stores[client].put(fmt.Sprintf("%s%020d", prefix, issued.Add(1)), value)
			if err == nil {
				written.Add(1)
			}
			return err
		},
		finish: func() error {
			for ended := time.Now(); int64(len(received())) < written.Load(); time.Sleep(10 * time.Millisecond) {
				if time.Since(ended) > requestTimeout {
					return fmt.Errorf("the watcher received %d of %d puts", len(received()), written.Load())
				}
			}
			return nil
		},
		lags: received,
	}, err
}

// quota has all clients add 1 to a counter unless that would exceed quotaMax, and optionally create another key with it.
func quota(createsKey bool) setup {
	return func(stores []txnStore, _ int) (scenario, error) {
		if _, isEtcd := stores[0].(etcd); !isEtcd {
			return scenario{}, errors.New("the compare-and-swap loop needs etcd")
		}
		key := fmt.Sprintf("quota/%x", rand.Uint32())
		var issued, taken atomic.Int64
		return scenario{
			operate: func(client int) error {
				var others []clientv3.Op
				if createsKey {
					others = append(others, clientv3.OpPut(fmt.Sprintf("%s/%d", key, issued.Add(1)), randomValue()))
				}
				err := stores[client].(etcd).takeQuota(key, others)
				if err == nil {
					taken.Add(1)
				}
				return err
			},
			finish: func() error {
				found, err := stores[0].snapshot([]string{key})
				if err == nil && found[0].value != strconv.FormatInt(taken.Load(), 10) {
					return fmt.Errorf("the counter is %s after %d calls", found[0].value, taken.Load())
				}
				return err
			},
		}, stores[0].put(key, "0")
	}
}

// takeQuota needs one request for each conflict, because a swap that fails returns the counter for the next attempt.
func (e etcd) takeQuota(key string, others []clientv3.Op) error {
	read := clientv3.OpGet(key)
	response, err := e.do(read)
	if err != nil {
		return err
	}
	counter := response.Get().Kvs[0]
	for start := time.Now(); time.Since(start) < requestTimeout; {
		used, err := strconv.ParseInt(string(counter.Value), 10, 64)
		if err != nil || used >= quotaMax {
			return fmt.Errorf("the quota is used up or invalid: %q", counter.Value)
		}
		unchanged := []clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(key), "=", counter.ModRevision)}
		writes := append([]clientv3.Op{clientv3.OpPut(key, strconv.FormatInt(used+1, 10))}, others...)
		response, err := e.do(clientv3.OpTxn(unchanged, writes, []clientv3.Op{read}))
		if err != nil || response.Txn().Succeeded {
			return err
		}
		counter = response.Txn().Responses[0].GetResponseRange().Kvs[0]
	}
	return errors.New("a call had conflicts until its timeout")
}
