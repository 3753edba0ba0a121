// The measurement loop, which is the same for both systems.

package main

import (
	"log"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// The fields of LoadResult in ../support/http-load.ts.
type result struct {
	Requests  int     `json:"requests"`
	PerSecond float64 `json:"perSecond"`
	P50Ms     float64 `json:"p50Ms"`
	P99Ms     float64 `json:"p99Ms"`
	MaxMs     float64 `json:"maxMs"`
	Errors    int64   `json:"errors"`
	// Only for a workload with a reader.
	LagP99Ms float64 `json:"lagP99Ms,omitempty"`
}

// measure runs concurrent clients. With a rate, operations are due at fixed times and their latency counts from then,
// so that a stall is charged to every operation it delays. Errors during the warm-up count too.
func measure(clients int, operate func(client int) error, rate float64, warmup, duration time.Duration) result {
	var issued, failed atomic.Int64
	start := time.Now()
	nextDue := func() time.Duration {
		if rate == 0 {
			return time.Since(start)
		}
		return time.Duration(float64(issued.Add(1)-1) * float64(time.Second) / rate)
	}
	latencies := make([][]time.Duration, clients)
	var running sync.WaitGroup
	for i := range clients {
		running.Go(func() {
			for due := nextDue(); due < warmup+duration; due = nextDue() {
				time.Sleep(due - time.Since(start))
				if err := operate(i); err != nil {
					if failed.Add(1) == 1 {
						log.Print("first error: ", err)
					}
				} else if due >= warmup {
					latencies[i] = append(latencies[i], time.Since(start)-due)
				}
			}
		})
	}
	running.Wait()
	all := slices.Concat(latencies...)
	slices.Sort(all)
	return result{
		Requests:  len(all),
		PerSecond: float64(len(all)) / duration.Seconds(),
		P50Ms:     quantileMs(all, 0.5),
		P99Ms:     quantileMs(all, 0.99),
		MaxMs:     quantileMs(all, 1),
		Errors:    failed.Load(),
	}
}

func quantileMs(sorted []time.Duration, quantile float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	return float64(sorted[int(math.Ceil(quantile*float64(len(sorted))))-1]) / float64(time.Millisecond)
}
