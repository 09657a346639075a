package engine_test

import (
	"fmt"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
)

type countCodec struct{}

func (countCodec) Append(dst []byte, count *int) []byte { return fmt.Append(dst, *count) }

func (countCodec) Decode(data string) (*int, error) {
	count := new(int)
	_, err := fmt.Sscan(data, count)
	return count, err
}

func TestLateRecordReplacesTheResultOfALargeGroup(t *testing.T) {
	count := engine.Aggregation[int, *int, int]{
		Key:    func(dst []byte, _ int) []byte { return dst },
		Closes: func(int) int64 { return 10 },
		New:    func(int) *int { return new(int) },
		Add: func(count *int, _ engine.Change[int], _ *engine.Sets) (int, error) {
			*count++
			return 0, nil
		},
		ResultWithSets: func(count *int, _ *engine.Sets) (int, error) { return *count, nil },
		Equal:          func(a, b int) bool { return a == b },
		Codec:          countCodec{},
		Size:           func(*int) int { return 8 },
		Correction:     engine.Correction{Keep: 1000},
	}
	env := &engine.Env{
		Budget:  store.NewBudget(1 << 20),
		Open:    newScratch(1 << 30).Open,
		Batch:   7,
		Durable: true,
		Now:     func() int64 { return 0 },
	}
	var got []int // a retraction is negative
	note := func(batch []engine.Change[int]) []engine.Change[string] {
		for _, c := range batch {
			if c.Retract {
				c.Value = -c.Value
			}
			got = append(got, c.Value)
		}
		return nil
	}
	a := engine.Aggregate(env, count, engine.Transform(note, new(recorder)))
	check(t, a.Push(make([]engine.Change[int], 100)))
	check(t, a.Advance(10))
	check(t, a.Push(make([]engine.Change[int], 1)))
	check(t, env.Flush())
	if want := []int{100, -100, 101}; !slices.Equal(got, want) {
		t.Errorf("changes %v, want %v", got, want)
	}
}
