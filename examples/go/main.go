// Counts to 20 under a lock, while a watch keeps a copy of the keys. Stop a node meanwhile: no step is lost or repeated.
package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	lockName = "example/lock"
	steps    = 20
)

var (
	prefix      = "example/" + randomID() + "/"
	errLostLock = errors.New("lost the lock")
)

func main() {
	ctx := context.Background()
	client := clientFromEnvironment()

	_, err := client.Do(ctx, Request{
		Method: "PUT",
		Path:   "/v1/kv/" + prefix + "name",
		Query:  url.Values{"ttl": {"10m"}},
		Header: http.Header{"Content-Type": {"text/plain; charset=utf-8"}},
		Body:   []byte("Zoë"),
	})
	check(err)
	name, err := client.Do(ctx, Request{Method: "GET", Path: "/v1/kv/" + prefix + "name"})
	check(err)
	fmt.Printf("name: %s\n", name)

	watched := make(chan error)
	go func() { watched <- follow(ctx, client) }()

	var formerToken string
	check(client.WithLock(ctx, lockName, func(ctx context.Context, token string) (err error) {
		fmt.Println("holding the lock")
		formerToken = token
		var count string
		for range steps {
			if count, err = increment(ctx, client, token); err != nil {
				return err
			}
			time.Sleep(200 * time.Millisecond)
		}
		fmt.Println("counted to", count)
		return nil
	}))

	if _, err := increment(ctx, client, formerToken); errors.Is(err, errLostLock) {
		fmt.Println("write by a former holder: rejected")
	} else {
		check(err)
		fmt.Println("write by a former holder: accepted")
	}
	if err := <-watched; !errors.Is(err, context.Canceled) {
		check(err)
	}
}

// increment returns the new count, or errLostLock if the token is no longer that of the lock's holder.
func increment(ctx context.Context, client *Client, token string) (string, error) {
	txn := map[string][]map[string]string{
		"compare": {{"key": lockName, "revision": token}},
		"success": {{"op": "incr", "key": prefix + "count", "ttl": "10m"}},
	}
	var result struct {
		Succeeded bool
		Results   []struct{ Value string }
	}
	if err := client.JSON(ctx, Request{Method: "POST", Path: "/v1/txn"}, txn, &result); err != nil {
		return "", err
	}
	if !result.Succeeded {
		return "", errLostLock
	}
	return result.Results[0].Value, nil
}

func follow(ctx context.Context, client *Client) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	values := map[string]string{}
	return client.Watch(ctx, prefix, func(event Event) {
		switch key := strings.TrimPrefix(event.Key, prefix); event.Type {
		case "put":
			values[key] = event.Value
		case "delete", "expire":
			delete(values, key)
		case "reset":
			clear(values)
		default:
			return
		}
		var pairs []string
		for _, key := range slices.Sorted(maps.Keys(values)) {
			pairs = append(pairs, key+"="+values[key])
		}
		fmt.Println("watch:", strings.Join(pairs, " "))
		if values["count"] == strconv.Itoa(steps) && values["name"] != "" {
			stop()
		}
	})
}

func clientFromEnvironment() *Client {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	scheme := "http://"
	if file := os.Getenv("QUORATE_CA"); file != "" {
		scheme = "https://"
		pem, err := os.ReadFile(file)
		check(err)
		transport.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
		transport.TLSClientConfig.RootCAs.AppendCertsFromPEM(pem)
	}
	endpoints := strings.Split(cmp.Or(os.Getenv("QUORATE_ENDPOINTS"), "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003"), ",")
	for i, endpoint := range endpoints {
		if !strings.Contains(endpoint, "://") {
			endpoints[i] = scheme + endpoint
		}
	}
	return &Client{
		Endpoints: endpoints,
		Token:     os.Getenv("QUORATE_TOKEN"),
		HTTP:      &http.Client{Transport: transport},
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
