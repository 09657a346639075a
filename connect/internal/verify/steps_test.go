package verify

import (
	"fmt"
	"maps"
	"math"
	"math/big"
	"math/rand/v2"
	"slices"
	"testing"

	"ottla.dev/ottla/connect"
)

func startRun(t *testing.T) *Run {
	run, err := Start(connect.Env{}, &connect.Verification{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(run.Close)
	return run
}

func TestStepStoreEqualsAMapEvenWithFullFilters(t *testing.T) {
	run := startRun(t)
	random := rand.New(rand.NewPCG(1, 2))
	for _, words := range []int{1, 64, 4096} {
		s := run.newStepStore()
		s.seenKeys = make(filter, words)
		s.sortedKeys = make(filter, words)
		model := map[string]string{}
		for i := range 2000 {
			slot := appendBaseKey(nil, fmt.Append(nil, random.IntN(1500)), random.Uint32N(2))
			model[string(slot)] = fmt.Sprint(i, " ")
			err := s.set(slot, []byte(model[string(slot)]))
			if err == nil && i == 300 {
				err = s.sort()
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		keyOf := func(slot []byte) string { return string((&decoder{data: slot}).sized()) }
		want := map[string]string{}
		for _, slot := range slices.Sorted(maps.Keys(model)) {
			want[keyOf([]byte(slot))] += model[slot]
		}
		got := map[string]string{}
		var previous string
		err := s.scanAll(func(slot, step []byte) error {
			if key := keyOf(slot); key != previous && got[key] != "" {
				return fmt.Errorf("the steps of key %s are apart", key)
			}
			previous = keyOf(slot)
			got[previous] += string(step)
			return nil
		})
		if err != nil || !maps.Equal(got, want) {
			t.Errorf("with %d words, the steps differ: %v", words, err)
		}
	}
}

func TestTablesWithTheSameKeysSortNothing(t *testing.T) {
	run := startRun(t)
	for table := range 10 {
		s := run.newStepStore()
		for id := range 1000 {
			if err := s.set(appendBaseKey(nil, fmt.Append(nil, "3:", id), 0), nil); err != nil {
				t.Fatal(err)
			}
		}
		if !s.sorted.IsEmpty() {
			t.Errorf("table %d has sorted steps", table)
		}
	}
}

func TestSmallDecimalsHaveTheFormOfLargeOnes(t *testing.T) {
	for _, n := range []int64{0, 5, -5, 120, -1200, 1234, math.MinInt64} {
		for scale := range 22 {
			want := "x" + TrimFraction(connect.Decimal{Unscaled: big.NewInt(n), Scale: scale}.String())
			if got := appendScaled([]byte("x"), n, scale); string(got) != want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
	}
}
