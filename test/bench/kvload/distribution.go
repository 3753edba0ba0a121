// Distributions of key indexes.

package main

import (
	"math"
	"math/rand/v2"
	"sort"
)

// YCSB's constant. The standard library's Zipf generator needs an exponent above 1.
const zipfExponent = 0.99

func uniform(keys int) func() int {
	return func() int { return rand.IntN(keys) }
}

// zipfian picks the key of rank r in proportion to 1/r^0.99. The popular keys are scattered over the key space, and are
// the same in every run.
func zipfian(keys int) func() int {
	cumulative := make([]float64, keys)
	total := 0.0
	for rank := range cumulative {
		total += math.Pow(float64(rank+1), -zipfExponent)
		cumulative[rank] = total
	}
	indexOfRank := rand.New(rand.NewPCG(1, 1)).Perm(keys)
	return func() int { return indexOfRank[sort.SearchFloat64s(cumulative, rand.Float64()*total)] }
}
