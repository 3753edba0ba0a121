// Workloads of transactions, locks and watches. Unlike the mixes in workload.go, they can keep state for each client and
// check their results.

package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"time"
)

const (
	// Sorts after the random keys. Quorate coordinates a transaction on the shard of its smallest key, so all shards
	// contend for this key. A shared key that sorts first would be an easier case.
	sharedKey   = "stock"
	lockName    = "lock"
	watchPrefix = "watched/"
	// Longer than any run, so that leases need no renewal.
	leaseSeconds = 24 * 3600
)

// A txnStore is a store with transactions, locks and watches.
type txnStore interface {
	store
	// snapshot reads the keys at one instant.
	snapshot(keys []string) ([]record, error)
	// commit writes all records atomically, or returns false if one has a revision that is outdated.
	commit(records []record) (bool, error)
	newMutex(name string) (mutex, error)
	// watch returns once the watch is established, and then reports puts until the process exits.
	watch(prefix string, onPut func(key, value string)) error
}

type record struct {
	key, value string
	// 0 makes a write unconditional.
	revision int64
}

// A mutex is one client's handle on a lock, with its own lease.
type mutex interface {
	// lock returns a fencing token.
	lock() (int64, error)
	unlock() error
	// close ends the lease.
	close() error
}

type scenario struct {
	// operate performs one operation for the client with this index.
	operate func(client int) error
	// finish, if set, checks the result and cleans up.
	finish func() error
	// lags, if set, returns how long each write took to reach a reader.
	lags func() []time.Duration
}

type setup func(stores []txnStore, keys int) (scenario, error)

var scenarios = map[string]setup{
	"txn-two":    atomicPuts(2),
	"txn-ten":    atomicPuts(10),
	"txn-shared": atomicPuts(1, sharedKey),
	"transfer":   transfers,
	"lock":       lockHandover,
	"watch":      watchFanOut,
	"feed":       feed,
	"quota":      quota(false),
	"quota-put":  quota(true),
}

// distinctKeys picks count random keys, or all keys if there are fewer.
func distinctKeys(count, keys int) (picked []string) {
	for len(picked) < min(count, keys) {
		if key := keyAt(rand.IntN(keys)); !slices.Contains(picked, key) {
			picked = append(picked, key)
		}
	}
	return picked
}

// atomicPuts writes some random keys and the fixed keys in one unconditional transaction.
func atomicPuts(random int, fixed ...string) setup {
	return func(stores []txnStore, keys int) (scenario, error) {
		return scenario{operate: func(client int) error {
			var records []record
			for _, key := range append(distinctKeys(random, keys), fixed...) {
				records = append(records, record{key: key, value: randomValue()})
			}
			succeeded, err := stores[client].commit(records)
			if err == nil && !succeeded {
				return errors.New("a transaction without comparisons did not succeed")
			}
			return err
		}}, nil
	}
}

// transfers moves money between random accounts, and checks that the total stays the same.
func transfers(stores []txnStore, keys int) (scenario, error) {
	before, err := totalBalance(stores[0], keys)
	return scenario{
		operate: func(client int) error { return transfer(stores[client], distinctKeys(2, keys)) },
		finish: func() error {
			after, err := totalBalance(stores[0], keys)
			if err == nil && after != before {
				return fmt.Errorf("transfers changed the total from %d to %d", before, after)
			}
			return err
		},
	}, err
}

// transfer starts again after a conflict, but not after an error.
func transfer(s txnStore, keys []string) error {
	amount := 1 + rand.IntN(1000)
	for start := time.Now(); time.Since(start) < requestTimeout; {
		accounts, err := s.snapshot(keys)
		if err != nil {
			return err
		}
		accounts[0].credit(-amount)
		accounts[1].credit(amount)
		if succeeded, err := s.commit(accounts); succeeded || err != nil {
			return err
		}
	}
	return errors.New("a transfer had conflicts until its timeout")
}

// A balance replaces the start of a value, so that values keep their size and do not compress.
const balanceBytes = 12

// balance is 0 for the random value that another workload has written.
func (r *record) balance() int {
	balance, _ := strconv.Atoi(r.value[:balanceBytes])
	return balance
}

func (r *record) credit(amount int) {
	r.value = fmt.Sprintf("%0*d%s", balanceBytes, r.balance()+amount, r.value[balanceBytes:])
}

func totalBalance(s txnStore, keys int) (total int, err error) {
	all := make([]string, keys)
	for index := range all {
		all[index] = keyAt(index)
	}
	for chunk := range slices.Chunk(all, fillBatch) {
		accounts, err := s.snapshot(chunk)
		if err != nil {
			return 0, err
		}
		for _, account := range accounts {
			total += account.balance()
		}
	}
	return total, nil
}

// lockHandover queues all clients for one lock. Each checks that its token is the highest so far, and releases the lock.
func lockHandover(stores []txnStore, _ int) (_ scenario, err error) {
	mutexes := make([]mutex, len(stores))
	for i := 0; i < len(stores) && err == nil; i++ {
		mutexes[i], err = stores[i].newMutex(lockName)
	}
	var lastToken atomic.Int64
	return scenario{
		operate: func(client int) error {
			token, err := mutexes[client].lock()
			if err != nil {
				return err
			}
			if last := lastToken.Swap(token); token <= last {
				err = fmt.Errorf("the lock was granted with token %d after %d", token, last)
			}
			return errors.Join(err, mutexes[client].unlock())
		},
		finish: func() (err error) {
			for _, m := range mutexes {
				err = errors.Join(err, m.close())
			}
			return err
		},
	}, err
}

// watchFanOut has every client watch one prefix and write its own key in it. An operation lasts until all watchers have
// received the write, so a system cannot gain by letting them fall behind. A lost or repeated event is an error.
func watchFanOut(stores []txnStore, _ int) (_ scenario, err error) {
	type delivery struct {
		watcher int
		value   string
	}
	keyOf := func(client int) string { return watchPrefix + strconv.Itoa(client) }
	deliveries := map[string]chan delivery{}
	for client := range stores {
		deliveries[keyOf(client)] = make(chan delivery, len(stores))
	}
	for i := 0; i < len(stores) && err == nil; i++ {
		err = stores[i].watch(watchPrefix, func(key, value string) { deliveries[key] <- delivery{i, value} })
	}
	return scenario{operate: func(client int) error {
		key, value := keyOf(client), randomValue()
		if err := stores[client].put(key, value); err != nil {
			return err
		}
		received, timeout := make([]bool, len(stores)), time.After(requestTimeout)
		for count := range stores {
			select {
			case event := <-deliveries[key]:
				if event.value != value || received[event.watcher] {
					return fmt.Errorf("watcher %d got an unexpected event for %s", event.watcher, key)
				}
				received[event.watcher] = true
			case <-timeout:
				return fmt.Errorf("a put reached %d of %d watchers", count, len(stores))
			}
		}
		return nil
	}}, err
}
