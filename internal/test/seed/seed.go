// Package seed chooses the seeds of randomized tests, so that every run of a test uses the
// same ones unless the environment selects others.
//
// OTTLA_SEED is the first seed and OTTLA_SEEDS the number of seeds. OTTLA_SEED alone repeats
// one seed, such as the one that a failure names. `./test soak` sets both to explore new
// seeds; a seed that fails there is added to the test's call of Each.
//
// Only tests import this package.
package seed

import (
	"fmt"
	"os"
	"slices"
	"strconv"
)

// Each returns the seeds of a test: those that once found a bug, then 1 to n. If OTTLA_SEED
// is set, it returns only the seeds that the environment selects.
func Each(n int, regressions ...uint64) []uint64 {
	first := uint64(1)
	count := uint64(n)
	if s, ok := setting("OTTLA_SEED"); ok {
		first = s
		count = 1
		regressions = nil
	}
	if s, ok := setting("OTTLA_SEEDS"); ok {
		count = s
	}
	seeds := slices.Clone(regressions)
	for s := first; s < first+count; s++ {
		if !slices.Contains(regressions, s) {
			seeds = append(seeds, s)
		}
	}
	return seeds
}

// One returns the seed of a test that runs only once: OTTLA_SEED, or 1.
func One() uint64 {
	if s, ok := setting("OTTLA_SEED"); ok {
		return s
	}
	return 1
}

// setting parses the environment variable name. It panics on a malformed value, because ignoring it
// would test different seeds than the ones requested.
func setting(name string) (n uint64, ok bool) {
	text := os.Getenv(name)
	if text == "" {
		return 0, false
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		panic(fmt.Sprintf("%s=%s: want a non-negative integer", name, text))
	}
	return n, true
}
