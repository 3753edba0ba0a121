// etcd's side of ../operations: work that is done once, and timed as a whole.

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// etcd's default limits on a transaction are 128 operations and 1.5 MiB.
	txnOps   = 128
	txnBytes = 1 << 20
	// About as many keys in flight as Quorate's client has in a batch.
	txnWriters = 8
)

var (
	operationName = flag.String("operation", "", "instead of a workload: put, count, list, list-keys, hash, delete or leases")
	prefix        = flag.String("prefix", "", "the keys of the operation")
	valueSize     = flag.Int("value-bytes", 100, "the size of the values that the operation puts")
	repeats       = flag.Int("repeats", 1, "how often the operation runs")
)

// operate returns the time that the repeats have taken together.
func (e etcd) operate() (time.Duration, error) {
	run, known := map[string]func() error{
		"put":       e.putKeys,
		"count":     func() error { return e.getKeys(clientv3.WithCountOnly()) },
		"list":      func() error { return e.getKeys() },
		"list-keys": func() error { return e.getKeys(clientv3.WithKeysOnly()) },
		"hash":      e.hashMembers,
		"delete":    e.deleteKeys,
		"leases":    e.useLeases,
	}[*operationName]
	if !known {
		return 0, fmt.Errorf("unknown operation %q", *operationName)
	}
	start := time.Now()
	for range *repeats {
		if err := run(); err != nil {
			return 0, err
		}
	}
	return time.Since(start), nil
}

// inParallel calls work with each number below count.
func inParallel(workers, count int, work func(int) error) error {
	failures := make([]error, workers)
	var running sync.WaitGroup
	for worker := range workers {
		running.Go(func() {
			for i := worker; i < count && failures[worker] == nil; i += workers {
				failures[worker] = work(i)
			}
		})
	}
	running.Wait()
	return errors.Join(failures...)
}

func (e etcd) putKeys() error {
	ops := make([]clientv3.Op, *keys)
	for i := range ops {
		value := make([]byte, *valueSize)
		rand.Read(value)
		ops[i] = clientv3.OpPut(fmt.Sprintf("%s%09d", *prefix, i), string(value))
	}
	txns := slices.Collect(slices.Chunk(ops, min(txnOps, txnBytes / *valueSize)))
	return inParallel(txnWriters, len(txns), func(i int) error {
		_, err := e.do(clientv3.OpTxn(nil, txns[i], nil))
		return err
	})
}

func checkCount(count int64) error {
	if count != int64(*keys) {
		return fmt.Errorf("%s has %d keys instead of %d", *prefix, count, *keys)
	}
	return nil
}

func (e etcd) getKeys(options ...clientv3.OpOption) error {
	response, err := e.do(clientv3.OpGet(*prefix, append(options, clientv3.WithPrefix())...))
	if err != nil {
		return err
	}
	return checkCount(response.Get().Count)
}

func (e etcd) deleteKeys() error {
	response, err := e.do(clientv3.OpDelete(*prefix, clientv3.WithPrefix()))
	if err != nil {
		return err
	}
	return checkCount(response.Del().Deleted)
}

func (e etcd) hashMembers() error {
	members := e.client.Endpoints()
	return inParallel(len(members), len(members), func(i int) error {
		_, err := e.client.HashKV(context.Background(), members[i], 0)
		return err
	})
}

// useLeases grants a lease for each key, puts the key with it, and renews it.
func (e etcd) useLeases() error {
	return inParallel(*clients, *keys, func(i int) error {
		return withTimeout(func(ctx context.Context) error {
			lease, err := e.client.Grant(ctx, 3600)
			if err != nil {
				return err
			}
			key := fmt.Sprintf("%s%09d", *prefix, i)
			if _, err := e.client.Put(ctx, key, randomValue(), clientv3.WithLease(lease.ID)); err != nil {
				return err
			}
			_, err = e.client.KeepAliveOnce(ctx, lease.ID)
			return err
		})
	})
}
