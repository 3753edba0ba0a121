// Kvload puts the same load on Quorate or etcd and prints the result as JSON. `npm run bench` builds and runs it.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"
)

const requestTimeout = 30 * time.Second

// A store is one client's connection. Reads are linearizable, and a missing key is an error.
type store interface {
	get(key string) error
	put(key, value string) error
	// scan returns the number of keys read, with their values, from start up to but excluding end.
	scan(start, end string, limit int) (int, error)
	putAll(values map[string]string) error
}

var (
	system    = flag.String("system", "quorate", "quorate, etcd or redis")
	endpoints = flag.String("endpoints", "http://127.0.0.1:7001", "comma-separated URLs")
	name      = flag.String("workload", "put", "fill, put, get, batch, keyed-batch, rate-limit, txn-two, txn-ten, txn-shared, transfer, lock, watch, feed, quota, quota-put, or ycsb- and a, b, c, e or f")
	keys      = flag.Int("keys", 10_000, "number of keys; write them first with the fill workload")
	clients   = flag.Int("clients", 64, "concurrent clients, each bound to one endpoint")
	shared    = flag.Bool("shared", false, "share one client of the system's library, which balances over all endpoints, instead")
	replicas  = flag.Int("wait", 0, "replicas that must have each SET, by way of WAIT")
	rate      = flag.Float64("rate", 0, "scheduled operations per second; 0 for as many as possible")
	warmup    = flag.Duration("warmup", 500*time.Millisecond, "time before the measurement")
	duration  = flag.Duration("duration", 5*time.Second, "length of the measurement")
)

func main() {
	flag.Parse()
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	stores, err := connect(strings.Split(*endpoints, ","))
	if err != nil {
		return err
	}
	if e, isEtcd := stores[0].(etcd); isEtcd && *operationName != "" {
		took, err := e.operate()
		fmt.Println(took.Seconds() * 1000)
		return err
	}
	if *name == "fill" {
		return fill(stores, *keys)
	}
	work, err := prepare(stores)
	if err != nil {
		return err
	}
	measured := measure(len(stores), work.operate, *rate, *warmup, *duration)
	if work.finish != nil {
		if err := work.finish(); err != nil {
			log.Print("after the run: ", err)
			measured.Errors++
		}
	}
	if work.lags != nil {
		measured.LagP99Ms = quantileMs(slices.Sorted(slices.Values(work.lags())), 0.99)
	}
	return json.NewEncoder(os.Stdout).Encode(measured)
}

// prepare sets up the workload that the flags name.
func prepare(stores []store) (scenario, error) {
	if mix, known := workloads[*name]; known {
		operate := mix.over(*keys)
		return scenario{operate: func(client int) error { return operate(stores[client]) }}, nil
	}
	setUp, known := scenarios[*name]
	if !known {
		return scenario{}, fmt.Errorf("unknown workload %q", *name)
	}
	txnStores := make([]txnStore, len(stores))
	for i, s := range stores {
		var supported bool
		if txnStores[i], supported = s.(txnStore); !supported {
			return scenario{}, fmt.Errorf("workload %q needs etcd or Quorate's HTTP API", *name)
		}
	}
	return setUp(txnStores, *keys)
}

func connect(urls []string) (stores []store, err error) {
	stores = make([]store, *clients)
	for i := 0; i < len(stores) && err == nil; i++ {
		switch {
		case *system == "quorate" && *shared:
			stores[i], err = sharedLibrary()
		case *system == "quorate":
			stores[i] = &quorate{address: strings.TrimPrefix(urls[i%len(urls)], "http://")}
		case *system == "redis":
			stores[i] = &redis{address: strings.TrimPrefix(urls[i%len(urls)], "redis://"), replicas: *replicas}
		case *system != "etcd":
			err = fmt.Errorf("unknown system %q", *system)
		case *shared:
			stores[i], err = etcdClientFor(*endpoints)
		default:
			stores[i], err = etcdClientFor(urls[i%len(urls)])
		}
	}
	return stores, err
}
