// Increments a counter by reading and writing it under a redsync mutex, through every node given as an argument.
// Prints the counter, which is short of the number of increments if two workers ever held the mutex together.
package main

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

const increments = 10

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func increment(ctx context.Context, client *redis.Client) {
	mutex := redsync.New(goredis.NewPool(client)).NewMutex("redsync:lock",
		redsync.WithExpiry(time.Minute), redsync.WithTries(10_000), redsync.WithRetryDelay(10*time.Millisecond))
	must(0, mutex.LockContext(ctx))
	count := must(client.Get(ctx, "redsync:count").Int())
	if !must(mutex.ExtendContext(ctx)) {
		panic("the mutex was not extended")
	}
	must(client.Set(ctx, "redsync:count", count+1, 0).Result())
	if !must(mutex.UnlockContext(ctx)) {
		panic("the mutex was not released")
	}
}

func main() {
	ctx := context.Background()
	var workers sync.WaitGroup
	var client *redis.Client
	for _, url := range os.Args[1:] {
		client = redis.NewClient(must(redis.ParseURL(url)))
		must(client.SetNX(ctx, "redsync:count", 0, 0).Result())
		workers.Add(1)
		go func(client *redis.Client) {
			defer workers.Done()
			for range increments {
				increment(ctx, client)
			}
		}(client)
	}
	workers.Wait()
	fmt.Println(must(client.Get(ctx, "redsync:count").Int()))
}
