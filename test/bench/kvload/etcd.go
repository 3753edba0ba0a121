// Drives etcd over gRPC with its own client and that client's defaults.

package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

type etcd struct{ client *clientv3.Client }

// Callers share connections, which lets gRPC combine their writes to the socket.
var etcdClients = map[string]*clientv3.Client{}

func etcdClientFor(urls string) (_ store, err error) {
	if etcdClients[urls] == nil {
		etcdClients[urls], err = clientv3.NewFromURLs(strings.Split(urls, ","))
	}
	return etcd{etcdClients[urls]}, err
}

func withTimeout(call func(context.Context) error) error {
	// Unlike a deadline, a cancellation adds no header to the request and no timer to the server.
	ctx, cancel := context.WithCancel(context.Background())
	defer time.AfterFunc(requestTimeout, cancel).Stop()
	return call(ctx)
}

func (e etcd) do(op clientv3.Op) (response clientv3.OpResponse, err error) {
	err = withTimeout(func(ctx context.Context) (err error) {
		response, err = e.client.Do(ctx, op)
		return err
	})
	return response, err
}

func (e etcd) get(key string) error {
	response, err := e.do(clientv3.OpGet(key))
	if err == nil && len(response.Get().Kvs) == 0 {
		return fmt.Errorf("%s not found", key)
	}
	return err
}

func (e etcd) put(key, value string) error {
	_, err := e.do(clientv3.OpPut(key, value))
	return err
}

func (e etcd) scan(start, end string, limit int) (int, error) {
	response, err := e.do(clientv3.OpGet(start, clientv3.WithRange(end), clientv3.WithLimit(int64(limit))))
	if err != nil {
		return 0, err
	}
	return len(response.Get().Kvs), nil
}

func (e etcd) putAll(values map[string]string) error {
	var ops []clientv3.Op
	for key, value := range values {
		ops = append(ops, clientv3.OpPut(key, value))
	}
	_, err := e.do(clientv3.OpTxn(nil, ops, nil))
	return err
}

func (e etcd) snapshot(keys []string) (records []record, err error) {
	var ops []clientv3.Op
	for _, key := range keys {
		ops = append(ops, clientv3.OpGet(key))
	}
	response, err := e.do(clientv3.OpTxn(nil, ops, nil))
	if err != nil {
		return nil, err
	}
	for i, result := range response.Txn().Responses {
		found := result.GetResponseRange().Kvs
		if len(found) == 0 {
			return nil, fmt.Errorf("%s not found", keys[i])
		}
		records = append(records, record{keys[i], string(found[0].Value), found[0].ModRevision})
	}
	return records, nil
}

func (e etcd) commit(records []record) (bool, error) {
	var comparisons []clientv3.Cmp
	var ops []clientv3.Op
	for _, r := range records {
		if r.revision != 0 {
			comparisons = append(comparisons, clientv3.Compare(clientv3.ModRevision(r.key), "=", r.revision))
		}
		ops = append(ops, clientv3.OpPut(r.key, r.value))
	}
	response, err := e.do(clientv3.OpTxn(comparisons, ops, nil))
	return err == nil && response.Txn().Succeeded, err
}

type etcdMutex struct {
	session *concurrency.Session
	mutex   *concurrency.Mutex
}

func (e etcd) newMutex(name string) (mutex, error) {
	session, err := concurrency.NewSession(e.client, concurrency.WithTTL(leaseSeconds))
	return etcdMutex{session, concurrency.NewMutex(session, name)}, err
}

func (m etcdMutex) lock() (int64, error) {
	if err := withTimeout(m.mutex.Lock); err != nil {
		return 0, err
	}
	return m.mutex.Header().Revision, nil
}

func (m etcdMutex) unlock() error { return withTimeout(m.mutex.Unlock) }

func (m etcdMutex) close() error { return m.session.Close() }

func (e etcd) watch(prefix string, onPut func(key, value string)) error {
	responses := e.client.Watch(context.Background(), prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	if first := <-responses; !first.Created {
		return fmt.Errorf("the watch was not established: %v", first.Err())
	}
	go func() {
		for response := range responses {
			for _, event := range response.Events {
				onPut(string(event.Kv.Key), string(event.Kv.Value))
			}
		}
	}()
	return nil
}
