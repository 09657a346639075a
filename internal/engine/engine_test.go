package engine_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
)

// The tests of package sql hold the operators against PostgreSQL. These cover what it cannot see.

// newScratch returns stores that fail if they need more than limit bytes of memory.
func newScratch(limit int64) *store.Scratch {
	noFile := func() (store.File, error) { return nil, errors.New("the state exceeds its budget") }
	return store.NewScratch(store.NewBudget(limit), noFile, func() error { return nil })
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestClock(t *testing.T) {
	c := engine.NewClock(5, 100)
	expect := func(now, watermark int64, holder int32) {
		t.Helper()
		got := c.Watermark(now)
		if partition, _ := c.Holder(); got != watermark || partition != holder {
			t.Errorf("at %d: got %d held by %d, want %d held by %d", now, got, partition, watermark, holder)
		}
	}
	c.Report(0, 1000, true, true)
	c.Report(1, 1000, false, true)
	c.Observe(0, 50)
	expect(1000, engine.Start, 1)
	c.Report(1, 1099, false, true)
	expect(1099, engine.Start, 1)
	c.Report(1, 1100, false, false) // silent, but its broker has not confirmed the end
	expect(1100, engine.Start, 1)
	c.Report(1, 1100, false, true)
	expect(1100, 45, 0)
	c.Report(1, 1101, true, true)
	c.Observe(1, 20)
	expect(1101, 45, 1)
	c.Report(0, 1300, false, true)
	c.Report(1, 1300, false, true)
	expect(1300, 1295, -1)
}

type timeCodec struct{}

func (timeCodec) Append(dst []byte, v int64) []byte { return fmt.Append(dst, v) }

func (timeCodec) Decode(data string) (v int64, err error) {
	_, err = fmt.Sscan(data, &v)
	return v, err
}

type recorder []string

func (*recorder) Advance(int64) error { return nil }

func (r *recorder) Push(batch []engine.Change[string]) error {
	for _, c := range batch {
		*r = append(*r, c.Value)
	}
	return nil
}

func TestJoinKeepsRecordsExactlyAsLongAsTheyCanMatch(t *testing.T) {
	scratch := newScratch(5000)
	env := &engine.Env{Open: scratch.Open, Batch: 7}
	out := new(recorder)
	side := engine.JoinSide[int64]{
		Codec: timeCodec{},
		Outer: true,
		Key:   func(dst []byte, v int64) ([]byte, int64, bool) { return dst, v, true },
	}
	left, right := engine.Join(env, engine.Joining[int64, int64, string]{
		Left: side, Right: side, Lower: 0, Upper: 10,
		Combine: func(l, r *int64) (string, bool) {
			switch {
			case l == nil:
				return fmt.Sprint("-:", *r), true
			case r == nil:
				return fmt.Sprint(*l, ":-"), true
			}
			return fmt.Sprint(*l, ":", *r), true
		},
	}, out)
	push := func(in engine.Sink[int64], v int64) error { return in.Push([]engine.Change[int64]{{Value: v}}) }
	expect := func(want string, errs ...error) {
		t.Helper()
		check(t, errors.Join(errs...))
		if strings.Join(*out, " ") != want {
			t.Errorf("got %q, want %s", *out, want)
		}
		*out = nil
	}
	expect("", push(left, 0), push(left, 20), right.Advance(10))
	expect("0:10", push(right, 10))
	expect("", right.Advance(30), left.Advance(30))
	expect("20:-", right.Advance(31))
	expect("-:25", push(right, 25))
	if env.Late != 1 {
		t.Errorf("%d late records, want 1", env.Late)
	}
	// If expired records were kept, they would exceed the budget.
	for at := int64(100); at < 3000; at += 3 {
		check(t, errors.Join(push(left, at), push(right, at), left.Advance(at), right.Advance(at)))
	}
}

// countingStore counts the entries that scans return.
type countingStore struct {
	store.Store
	scanned *int
}

func (s countingStore) Scan(from, to string, f func(key, value string) (bool, error)) error {
	return s.Store.Scan(from, to, func(key, value string) (bool, error) {
		*s.scanned++
		return f(key, value)
	})
}

func TestTopDoesNotReadItsResultForEachRecord(t *testing.T) {
	const n = 1000
	for ranking, step := range map[engine.Ranking]int64{engine.RowNumber: 1, engine.Rank: 0} {
		scratch := newScratch(1 << 30)
		scanned := 0
		changes := 0
		env := &engine.Env{Open: func() store.Store { return countingStore{scratch.Open(), &scanned} }, Batch: 7}
		top := engine.Top(env, engine.Ordering[int64]{
			Partition: func(dst []byte, _ int64) []byte { return dst },
			Codec:     timeCodec{},
			Ranking:   ranking,
			Limit:     n / 2,
			Order:     func(dst []byte, v int64) []byte { return fmt.Appendf(dst, "%08d", v) },
		}, false, engine.Transform(func(batch []engine.Change[int64]) []engine.Change[string] {
			changes += len(batch)
			return nil
		}, new(recorder)))
		for i := range int64(n) {
			check(t, top.Push([]engine.Change[int64]{{Value: n - i*step}}))
		}
		if want := n + int(step)*n/2; scanned > n || changes != want {
			t.Errorf("ranking %d: %d entries read and %d changes, want %d changes", ranking, scanned, changes, want)
		}
	}
}
