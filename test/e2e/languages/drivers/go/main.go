// Driver runs the commands of the scenarios with the Go library. See driver-process.ts for the protocol.
package main

import (
	"context"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"iter"
	"log"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"quorate.example/quorate"
)

type command struct {
	ID                                             int
	Command, Prefix, Key, Name, Holder, Log, After string
	Absent, Empty, Cursor                          string
	Steps, Otherwise                               []step
	Write                                          step
	TTLMs, WaitMs                                  int64
	Before                                         int64
	Initial, Follow                                bool
}

var client *quorate.Client

func errorOf(err error) map[string]any {
	failure, ok := errors.AsType[*quorate.Error](err)
	switch {
	case errors.Is(err, quorate.ErrLockLost), errors.Is(err, quorate.ErrLeaseLost):
		return map[string]any{"error": "lost"}
	case errors.Is(err, quorate.ErrOutcomeUnknown):
		return map[string]any{"error": failure.Code, "idempotencyKey": failure.IdempotencyKey}
	case ok:
		return map[string]any{"error": failure.Code}
	}
	return map[string]any{"error": err.Error()}
}

func follow[T any](values iter.Seq2[T, error], emit func(T)) (any, error) {
	for value, err := range values {
		if err != nil {
			return nil, err
		}
		emit(value)
	}
	return nil, nil
}

func (c command) execute(ctx context.Context, emit func(any)) (results any, err error) {
	onView := func(view *quorate.View) func(step) (any, error) {
		return func(s step) (any, error) { return s.onView(ctx, view) }
	}
	inTx := func(tx *quorate.Tx, steps []step) ([]any, error) {
		return runAll(steps, func(s step) (any, error) { return s.onTx(tx) })
	}
	switch c.Command {
	case "steps":
		return runAll(c.Steps, onView(&client.View))
	case "transact":
		err = client.Transact(ctx, func(tx *quorate.Tx) (err error) {
			results, err = inTx(tx, c.Steps)
			return err
		})
	case "view":
		err = client.WithView(ctx, quorate.Range{Prefix: c.Prefix}, func(view *quorate.View) (err error) {
			if _, err = c.Write.onView(ctx, view); err == nil {
				results, err = runAll(c.Steps, onView(view))
			}
			return err
		})
	case "deletePrefix":
		return client.DeletePrefix(ctx, c.Prefix)
	case "trim":
		return client.Log(c.Log).Trim(ctx, c.Before)
	case "batch":
		done, _ := client.Batch(ctx, opsOf(c.Steps)...)
		return resultsOf(c.Steps, done), nil
	case "txn":
		txn := client.Txn().If(quorate.IfAbsent(c.Absent), quorate.IfEmpty(c.Empty))
		outcome, err := txn.Then(opsOf(c.Steps)...).Else(opsOf(c.Otherwise)...).Commit(ctx)
		branch := map[bool][]step{true: c.Steps, false: c.Otherwise}[outcome.Succeeded]
		return append([]any{outcome.Succeeded}, resultsOf(branch, outcome.Results)...), err
	case "watch":
		events := client.Watch(ctx, quorate.WatchOptions{Prefix: c.Prefix, Initial: c.Initial, Cursor: c.Cursor})
		return follow(events, func(e quorate.Event) { emit([]any{e.Type, text(e.Key), text(e.Value), e.Cursor}) })
	case "snapshots":
		return follow(client.Snapshots(ctx, c.Prefix), func(state map[string]quorate.Item) {
			emit(pairs(slices.SortedFunc(maps.Values(state), func(a, b quorate.Item) int {
				return strings.Compare(a.Key, b.Key)
			})))
		})
	case "observe":
		return follow(client.Election(c.Name).Observe(ctx), func(leader string) { emit(leader) })
	case "lease":
		return nil, c.lease(ctx, emit)
	case "campaign":
		return nil, c.campaign(ctx, emit)
	case "read":
		entries := client.Log(c.Log).Read(ctx, quorate.ReadOptions{After: c.After, Follow: c.Follow})
		return follow(entries, func(entry quorate.Entry) { emit([]any{entry.Position, text(entry.Value)}) })
	case "consume":
		options := quorate.ConsumeOptions{UntilCaughtUp: !c.Follow}
		err = client.Log(c.Log).Consume(ctx, "c", options, func(entry quorate.Entry, tx *quorate.Tx) error {
			var steps []step
			check(json.Unmarshal(entry.Value, &steps))
			_, err := inTx(tx, steps)
			return err
		})
	}
	return results, err
}

func (c command) lease(ctx context.Context, emit func(any)) error {
	lease, err := client.Lease(ctx, millis(c.TTLMs))
	if err != nil {
		return err
	}
	defer lease.Revoke(ctx)
	if _, err := client.Put(ctx, c.Key, []byte("leased"), quorate.WithLease(lease)); err != nil {
		return err
	}
	emit("put")
	select {
	case <-ctx.Done():
	case <-lease.Context().Done():
	}
	return context.Cause(lease.Context())
}

func (c command) campaign(ctx context.Context, emit func(any)) error {
	if c.WaitMs != 0 {
		_, err := client.TryLock(ctx, raw(c.Name), millis(c.TTLMs))
		return err
	}
	lead := func(ctx context.Context, lock *quorate.Lock) error {
		emit(lock.Token)
		<-ctx.Done()
		emit(time.Now().UnixMilli())
		return nil
	}
	return client.Election(raw(c.Name)).Campaign(ctx, c.Holder, millis(c.TTLMs), lead)
}

func main() {
	var settings struct {
		Endpoints         []string
		TokenFile, CAFile string
		TimeoutMs         int64
	}
	check(json.Unmarshal([]byte(os.Args[1]), &settings))
	config := quorate.Config{Endpoints: settings.Endpoints, CAFile: settings.CAFile}
	if config.Timeout = millis(settings.TimeoutMs); settings.TokenFile != "" {
		config.TokenFunc = func() (string, error) {
			token, err := os.ReadFile(settings.TokenFile)
			return string(token), err
		}
	}
	var err error
	client, err = quorate.New(config)
	check(err)

	cancels := map[int]context.CancelFunc{}
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var c command
		check(input.Decode(&c))
		if c.Command == "cancel" {
			cancels[c.ID]()
			continue
		}
		ctx, cancel := context.WithCancel(context.Background())
		cancels[c.ID] = cancel
		reply := func(fields map[string]any) {
			fields["id"] = c.ID
			line, err := jsonv2.Marshal(fields)
			check(err)
			fmt.Printf("%s\n", line)
		}
		go func() {
			result, err := c.execute(ctx, func(event any) { reply(map[string]any{"event": event}) })
			if err != nil && ctx.Err() == nil {
				reply(errorOf(err))
			} else {
				reply(map[string]any{"result": result})
			}
		}()
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
