// Tests the distributions, the mixes and the measurement, without a server. Run with `go test`.

package main

import (
	"errors"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

const samples = 200_000

func expectShare(t *testing.T, what string, count int, want float64) {
	t.Helper()
	if got := float64(count) / samples; math.Abs(got-want) > 6*math.Sqrt(want*(1-want)/samples) {
		t.Errorf("%s: share %.4f, want %.4f", what, got, want)
	}
}

func TestZipfianFollowsThePowerLawOnScatteredKeys(t *testing.T) {
	counts := make([]int, 1000)
	for range 2 {
		next := zipfian(len(counts))
		for range samples / 2 {
			counts[next()]++
		}
	}
	if counts[0] == slices.Max(counts) {
		t.Error("the first key is the most popular")
	}
	slices.Sort(counts)
	expectShare(t, "rank 1", counts[999], 0.1294)
	expectShare(t, "rank 2", counts[998], 0.0651)
	expectShare(t, "rank 10", counts[990], 0.0132)
}

type countingStore struct {
	store
	gets, puts, scans int
}

func (c *countingStore) get(string) error                         { c.gets++; return nil }
func (c *countingStore) put(_, _ string) error                    { c.puts++; return nil }
func (c *countingStore) scan(_, _ string, limit int) (int, error) { c.scans++; return limit, nil }

func TestWorkloadsMixOperationsAsYCSBDoes(t *testing.T) {
	for name, want := range map[string]struct{ gets, puts, scans float64 }{
		"ycsb-a": {0.5, 0.5, 0},
		"ycsb-b": {0.95, 0.05, 0},
		"ycsb-c": {1, 0, 0},
		"ycsb-e": {0, 0.05, 0.95},
		"ycsb-f": {1, 0.5, 0},
	} {
		operate, counted := workloads[name].over(1000), &countingStore{}
		for range samples {
			operate(counted)
		}
		expectShare(t, name+" gets", counted.gets, want.gets)
		expectShare(t, name+" puts", counted.puts, want.puts)
		expectShare(t, name+" scans", counted.scans, want.scans)
	}
}

func TestScheduledLoadChargesAStallToEveryDelayedOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stall := time.Second
		got := measure(make([]store, 1), func(store) error {
			time.Sleep(stall)
			stall = 0
			return nil
		}, 100, 0, time.Second)
		if want := (result{Requests: 100, PerSecond: 100, P50Ms: 500, P99Ms: 990, MaxMs: 1000}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestFailuresAreNotThroughput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := measure(make([]store, 4), func(store) error { return errors.New("down") }, 100, time.Second, time.Second)
		if want := (result{Errors: 200}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}
