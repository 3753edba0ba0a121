// Drives etcd over gRPC with its own client and that client's defaults.

package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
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

func (e etcd) do(op clientv3.Op) (clientv3.OpResponse, error) {
	// Unlike a deadline, a cancellation adds no header to the request and no timer to the server.
	ctx, cancel := context.WithCancel(context.Background())
	defer time.AfterFunc(requestTimeout, cancel).Stop()
	return e.client.Do(ctx, op)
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
