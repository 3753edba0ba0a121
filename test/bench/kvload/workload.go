// The data set and the mixes of operations. The YCSB mixes are from Cooper et al., "Benchmarking Cloud Serving Systems
// with YCSB" (SoCC 2010), with one 100-byte field per record.

package main

import (
	cryptorand "crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
)

const (
	valueBytes = 100
	maxScan    = 100
	batchKeys  = 100
	// etcd's default limit for a transaction.
	fillBatch = 128
)

// An operation acts on the key at index, out of a total of keys.
type operation func(s store, index, keys int) error

type workload struct {
	distribution func(keys int) func() int
	readShare    float64
	read, write  operation
}

var workloads = map[string]workload{
	"put":         {uniform, 0, nil, update},
	"get":         {uniform, 1, read, nil},
	"batch":       {uniform, 0, nil, putBatch(false)},
	"keyed-batch": {uniform, 0, nil, putBatch(true)},
	"rate-limit":  {uniform, 0, nil, limitRate},
	"ycsb-a":      {zipfian, 0.5, read, update},
	"ycsb-b":      {zipfian, 0.95, read, update},
	"ycsb-c":      {zipfian, 1, read, nil},
	"ycsb-e":      {zipfian, 0.95, scan, insert},
	"ycsb-f":      {zipfian, 0.5, read, readModifyWrite},
}

// over returns a function that performs one random operation. It is safe for concurrent use.
func (w workload) over(keys int) func(store) error {
	next := w.distribution(keys)
	return func(s store) error {
		if rand.Float64() < w.readShare {
			return w.read(s, next(), keys)
		}
		return w.write(s, next(), keys)
	}
}

func read(s store, index, _ int) error { return s.get(keyAt(index)) }

func update(s store, index, _ int) error { return s.put(keyAt(index), randomValue()) }

// As in YCSB, the write is unconditional.
func readModifyWrite(s store, index, keys int) error {
	return errors.Join(read(s, index, keys), update(s, index, keys))
}

// As in YCSB, new keys are spread evenly among the existing ones.
func insert(s store, _, keys int) error {
	return s.put(fmt.Sprintf("%s-%x", keyAt(rand.IntN(keys)), rand.Uint32()), randomValue())
}

// The range has an end because etcd counts all keys in a range, whatever the limit.
func scan(s store, index, keys int) error {
	length := min(1+rand.IntN(maxScan), keys-index)
	found, err := s.scan(keyAt(index), keyAt(index+length), length)
	if err == nil && found != length {
		return fmt.Errorf("a scan returned %d of %d keys", found, length)
	}
	return err
}

// fill writes every key once.
func fill(stores []store, keys int) error {
	errs := make([]error, len(stores))
	var writers sync.WaitGroup
	for i, s := range stores {
		writers.Go(func() {
			for first := i * fillBatch; first < keys && errs[i] == nil; first += len(stores) * fillBatch {
				values := map[string]string{}
				for index := first; index < min(first+fillBatch, keys); index++ {
					values[keyAt(index)] = randomValue()
				}
				errs[i] = s.putAll(values)
			}
		})
	}
	writers.Wait()
	return errors.Join(errs...)
}

func keyAt(index int) string { return fmt.Sprintf("k%015d", index) }

// Far larger than a storage block, so that values do not compress.
var valuePool = func() string {
	noise := make([]byte, 3<<20)
	cryptorand.Read(noise)
	return base64.StdEncoding.EncodeToString(noise)
}()

func randomValue() string { return valuePool[rand.IntN(len(valuePool)-valueBytes):][:valueBytes] }
