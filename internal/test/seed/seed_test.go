package seed_test

import (
	"slices"
	"testing"

	"ottla.dev/ottla/internal/test/seed"
)

func TestTheEnvironmentSelectsSeeds(t *testing.T) {
	for _, c := range []struct {
		first, count string
		want         []uint64
		one          uint64
	}{
		{"", "", []uint64{99, 2, 1, 3}, 1},
		{"7", "", []uint64{7}, 7},
		{"7", "2", []uint64{7, 8}, 7},
		{"", "1", []uint64{99, 2, 1}, 1},
	} {
		t.Setenv("OTTLA_SEED", c.first)
		t.Setenv("OTTLA_SEEDS", c.count)
		if got := seed.Each(3, 99, 2); !slices.Equal(got, c.want) || seed.One() != c.one {
			t.Errorf("OTTLA_SEED=%q OTTLA_SEEDS=%q: Each %v, One %d", c.first, c.count, got, seed.One())
		}
	}
}

func TestAMalformedSeedIsRejected(t *testing.T) {
	t.Setenv("OTTLA_SEED", "12x")
	defer func() {
		if recover() == nil {
			t.Error("OTTLA_SEED=12x was accepted")
		}
	}()
	seed.One()
}
