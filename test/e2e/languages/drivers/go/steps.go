package main

import (
	"context"
	"errors"
	"strconv"
	"time"

	"quorate.example/quorate"
)

type step struct {
	Op, Key, Value, Prefix, Start, End   string
	IfMatch, IfNoneMatch, IdempotencyKey string
	By, TTLMs                            int64
	Min, Max                             *int64
	Limit                                int
	Reverse, Snapshot                    bool
}

func millis(count int64) time.Duration { return time.Duration(count) * time.Millisecond }

// raw and text convert between bytes and their Latin-1 characters.
func raw(text string) string {
	var data []byte
	for _, character := range text {
		data = append(data, byte(character))
	}
	return string(data)
}

func text[T string | []byte](data T) string {
	var characters []rune
	for i := range len(data) {
		characters = append(characters, rune(data[i]))
	}
	return string(characters)
}

func pairs(items []quorate.Item) (list [][]string) {
	for _, item := range items {
		list = append(list, []string{text(item.Key), text(item.Value)})
	}
	return list
}

func (s step) keys() quorate.Range {
	return quorate.Range{Prefix: raw(s.Prefix), Start: raw(s.Start), End: raw(s.End), Limit: s.Limit,
		Reverse: s.Reverse, Snapshot: s.Snapshot}
}

func (s step) options() (options []quorate.Option) {
	if s.TTLMs != 0 {
		options = append(options, quorate.WithTTL(millis(s.TTLMs)))
	}
	if s.Min != nil {
		options = append(options, quorate.WithMin(*s.Min))
	}
	if s.Max != nil {
		options = append(options, quorate.WithMax(*s.Max))
	}
	if revision, err := strconv.ParseUint(s.IfMatch, 10, 64); err == nil {
		options = append(options, quorate.IfMatch(revision))
	}
	if s.IfNoneMatch != "" {
		options = append(options, quorate.IfNoneMatch())
	}
	if s.IdempotencyKey != "" {
		options = append(options, quorate.WithIdempotencyKey(s.IdempotencyKey))
	}
	return options
}

func opsOf(steps []step) (ops []quorate.Op) {
	for _, s := range steps {
		key, value := raw(s.Key), []byte(raw(s.Value))
		ops = append(ops, map[string]quorate.Op{
			"get":    quorate.OpGet(key),
			"put":    quorate.OpPut(key, value, s.options()...),
			"delete": quorate.OpDelete(key, s.options()...),
			"incr":   quorate.OpIncr(key, s.By, s.options()...),
			"append": quorate.OpAppend(key, value),
		}[s.Op])
	}
	return ops
}

func resultsOf(steps []step, results []quorate.Result) (list []any) {
	for i, result := range results {
		switch op := steps[i].Op; {
		case result.Err != nil && !errors.Is(result.Err, quorate.ErrNotFound):
			list = append(list, map[string]any{"error": errorOf(result.Err)["error"]})
		case op == "get":
			value, _ := found(result.Item, result.Err)
			list = append(list, value)
		case op == "incr" || op == "append":
			list = append(list, result.Number)
		default:
			list = append(list, result.Err == nil)
		}
	}
	return list
}

func found(item quorate.Item, err error) (any, error) {
	if errors.Is(err, quorate.ErrNotFound) {
		return nil, nil
	}
	return text(item.Value), err
}

func (s step) onView(ctx context.Context, view *quorate.View) (any, error) {
	key, value := raw(s.Key), []byte(raw(s.Value))
	switch s.Op {
	case "get":
		return found(view.Get(ctx, key))
	case "count":
		return view.Count(ctx, s.keys())
	case "list":
		var items []quorate.Item
		for item, err := range view.List(ctx, s.keys()) {
			if err != nil {
				return nil, err
			}
			items = append(items, item)
		}
		return pairs(items), nil
	case "put":
		_, err := client.Put(ctx, key, value, s.options()...)
		return true, err
	case "delete":
		return client.Delete(ctx, key, s.options()...)
	case "incr":
		return client.Incr(ctx, key, s.By, s.options()...)
	case "touch":
		touched, err := found(client.Touch(ctx, key, s.options()...))
		return touched != nil, err
	}
	return client.Log(key).Append(ctx, value)
}

func (s step) onTx(tx *quorate.Tx) (any, error) {
	key, value := raw(s.Key), []byte(raw(s.Value))
	switch s.Op {
	case "get":
		return found(tx.Get(key))
	case "count":
		return tx.Count(s.keys())
	case "list":
		items, err := tx.List(s.keys())
		return pairs(items), err
	case "add":
		// The transaction fails by itself if the read has.
		item, _ := tx.Get(key)
		stored, _ := strconv.ParseInt(string(item.Value), 10, 64)
		tx.Put(key, strconv.AppendInt(nil, stored+s.By, 10))
	case "claim":
		count, err := tx.Count(s.keys())
		if int64(count) < *s.Max {
			tx.Put(key, []byte("1"))
		}
		return int64(count) < *s.Max, err
	case "fail":
		return nil, errors.New("failed")
	case "put":
		tx.Put(key, value, s.options()...)
	case "delete":
		tx.Delete(key)
	case "incr":
		tx.Incr(key, s.By, s.options()...)
	case "touch":
		tx.Touch(key, s.options()...)
	case "append":
		tx.Append(key, value)
	}
	return nil, nil
}

func runAll(steps []step, run func(step) (any, error)) (results []any, err error) {
	for _, each := range steps {
		result, err := run(each)
		if err != nil {
			return nil, err
		}
		results = append(results, result)
	}
	return results, nil
}
