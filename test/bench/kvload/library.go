// Drives Quorate through its Go library.

package main

import (
	"context"
	"strings"
	"sync"

	client "quorate.example/quorate"
)

type library struct{ *client.Client }

var sharedLibrary = sync.OnceValues(func() (library, error) {
	c, err := client.New(client.Config{Endpoints: strings.Split(*endpoints, ","), Timeout: requestTimeout})
	return library{c}, err
})

func (l library) get(key string) error {
	_, err := l.Get(context.Background(), key)
	return err
}

func (l library) put(key, value string) error {
	_, err := l.Put(context.Background(), key, []byte(value))
	return err
}

func (l library) scan(start, end string, limit int) (found int, err error) {
	for _, err = range l.List(context.Background(), client.Range{Start: start, End: end, Limit: limit}) {
		found++
	}
	return found, err
}

func (l library) putAll(values map[string]string) error {
	var ops []client.Op
	for key, value := range values {
		ops = append(ops, client.OpPut(key, []byte(value)))
	}
	_, err := l.Batch(context.Background(), ops...)
	return err
}
