// Package datatest has the conformance suites for numbers and JSON. Each suite is a table of hard inputs, and a
// comparison with math/big or encoding/json on seeded random input. The implementation and each of its users run it
// through their own entry points, in their data_conformance_test.go.
//
// The expected bytes are those that released versions have written to topics, keys, state stores and Iceberg files.
// If a case fails, fix the code, not the table.
package datatest

import (
	"math/rand/v2"

	"ottla.dev/ottla/internal/test/seed"
)

// randomCases is how many random inputs a suite tries.
const randomCases = 2000

func newRandom() *rand.Rand {
	return rand.New(rand.NewPCG(seed.One(), 0)) //nolint:gosec // a seed must repeat the inputs
}
