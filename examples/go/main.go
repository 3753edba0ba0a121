// Counts to 20 under a lock, while a watch prints the count. Stop a node meanwhile: no step is lost or repeated.
package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"quorate.example/quorate"
)

const steps = 20

var counter = "example/count/" + rand.Text()

func main() {
	ctx := context.Background()
	endpoints := cmp.Or(os.Getenv("QUORATE_ENDPOINTS"), "http://127.0.0.1:7001,http://127.0.0.1:7002")
	client, err := quorate.New(quorate.Config{
		Endpoints: strings.Split(endpoints, ","),
		Token:     os.Getenv("QUORATE_TOKEN"),
		CAFile:    os.Getenv("QUORATE_CA"),
	})
	check(err)
	defer client.Close()

	var watcher sync.WaitGroup
	watcher.Go(func() { follow(ctx, client) })

	var former *quorate.Lock
	check(client.WithLock(ctx, "example/lock", 10*time.Second, func(ctx context.Context, lock *quorate.Lock) error {
		former = lock
		for range steps {
			if err := increment(ctx, client, lock); err != nil {
				return err
			}
			time.Sleep(200 * time.Millisecond)
		}
		return nil
	}))
	watcher.Wait()
	fmt.Println("a former holder can write:", !errors.Is(increment(ctx, client, former), quorate.ErrLockLost))
}

// increment compares the fencing token, because the process may have been paused until another got the lock.
func increment(ctx context.Context, client *quorate.Client, lock *quorate.Lock) error {
	step := quorate.OpIncr(counter, 1, quorate.WithTTL(10*time.Minute))
	result, err := client.Txn().If(quorate.IfHeld(lock)).Then(step).Commit(ctx)
	if err == nil && !result.Succeeded {
		return quorate.ErrLockLost
	}
	return err
}

func follow(ctx context.Context, client *quorate.Client) {
	for event, err := range client.Watch(ctx, quorate.WatchOptions{Key: counter, Initial: true}) {
		check(err)
		if event.Type == quorate.EventPut {
			fmt.Printf("count: %s\n", event.Value)
		}
		if string(event.Value) == strconv.Itoa(steps) {
			return
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
