// Increments keys in one go-redis pipeline, with the library's default retries.
//
// Usage: pipeline URL KEY...
//
// It prints "ready" once it is connected, waits for the end of its input, and prints a line for each reply.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
)

func main() {
	ctx := context.Background()
	options, err := redis.ParseURL(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	options.ReadTimeout = time.Minute
	client := redis.NewClient(options)
	if err := client.Ping(ctx).Err(); err != nil {
		log.Fatal(err)
	}
	fmt.Println("ready")
	io.Copy(io.Discard, os.Stdin)

	pipeline := client.Pipeline()
	for _, key := range os.Args[2:] {
		pipeline.Incr(ctx, key)
	}
	// The pipeline's error is that of one of its commands.
	commands, _ := pipeline.Exec(ctx)
	for _, command := range commands {
		if sum, err := command.(*redis.IntCmd).Result(); err != nil {
			fmt.Println(err)
		} else {
			fmt.Println(sum)
		}
	}
}
