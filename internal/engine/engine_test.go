package engine_test

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/test/seed"
)

// The tests of package sql hold the operators against PostgreSQL. These cover what it cannot see.

type file struct {
	bytes.Buffer
	failure error
}

func (*file) Close() error { return nil }

func (f *file) Write(b []byte) (int, error) {
	if f.failure != nil {
		return 0, f.failure
	}
	return f.Buffer.Write(b)
}

func (f *file) ReadAt(b []byte, at int64) (int, error) {
	return bytes.NewReader(f.Bytes()).ReadAt(b, at)
}

func newScratch(limit int64, create func() *file) *engine.Scratch {
	return engine.NewScratch(
		engine.NewBudget(limit), func() (engine.File, error) { return create(), nil }, func() error { return nil },
	)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestStoreBehavesAsAMap(t *testing.T) {
	for _, s := range seed.Each(3) {
		r := rand.New(rand.NewPCG(s, 0))
		scratch := newScratch([]int64{1 << 30, 3000, 40000}[s%3], func() *file { return new(file) })
		store := scratch.Open()
		model := map[string]string{}
		key := func() string { return strings.Repeat("\xff", r.IntN(2)) + fmt.Sprint(r.IntN(700))[r.IntN(2):] }
		for range 6000 {
			k := key()
			switch r.IntN(40) {
			case 0:
				to := key()
				var got, want []string
				for _, m := range slices.Sorted(maps.Keys(model)) {
					if m >= k && (to == "" || m < to) {
						want = append(want, m, model[m])
					}
				}
				var reversed []string
				check(t, store.ReverseScan(k, cmp.Or(to, "\xff\xff"), func(k, v string) (bool, error) {
					reversed = append(reversed, v, k)
					return true, nil
				}))
				slices.Reverse(reversed)
				if !slices.Equal(reversed, want) {
					t.Fatalf("seed %d: ReverseScan(%q, %q) has %d entries, want %d",
						s, k, to, len(reversed)/2, len(want)/2)
				}
				check(t, store.Scan(k, to, func(k, v string) (bool, error) {
					got = append(got, k, v)
					if r.IntN(20) > 0 {
						return true, nil
					}
					delete(model, k)
					return true, store.Delete(k)
				}))
				if !slices.Equal(got, want) {
					t.Fatalf("seed %d: Scan(%q, %q) has %d entries, want %d", s, k, to, len(got)/2, len(want)/2)
				}
			case 1, 2, 3, 4, 5, 6:
				delete(model, k)
				check(t, store.Delete(k))
			case 7, 8, 9, 10, 11, 12, 13, 14:
				got, found, err := store.Get(k)
				if want, ok := model[k]; got != want || found != ok || err != nil {
					t.Fatalf("seed %d: Get(%q) = %q, %v, %v; want %q, %v", s, k, got, found, err, want, ok)
				}
			default:
				model[k] = strings.Repeat(key(), r.IntN(40))
				check(t, store.Put(k, model[k]))
			}
		}
		if spilled := scratch.OnDisk() > 0; spilled != (s%3 != 0) {
			t.Errorf("seed %d: spilled is %v", s, spilled)
		}
		scratch.Close()
		if scratch.OnDisk() != 0 {
			t.Errorf("seed %d: %d bytes remain", s, scratch.OnDisk())
		}
	}
}

func TestDeletedEntriesLeaveTheDisk(t *testing.T) {
	scratch := newScratch(5000, func() *file { return new(file) })
	store := scratch.Open()
	most := int64(0)
	for i := range 30000 {
		check(t, errors.Join(store.Put(fmt.Sprintf("%08d", i), "v"), store.Delete(fmt.Sprintf("%08d", i-100))))
		most = max(most, scratch.OnDisk())
	}
	if most == 0 || most > 5000 {
		t.Errorf("100 entries took up to %d bytes on disk", most)
	}
}

func TestKeysWithALongCommonPrefix(t *testing.T) {
	store := newScratch(20000, func() *file { return new(file) }).Open()
	key := func(i int) string { return fmt.Sprint(i%3, strings.Repeat("k", 1500), i) }
	for i := range 300 {
		check(t, store.Put(key(2*i), "v"))
	}
	for i := range 600 {
		if _, found, err := store.Get(key(i)); found != (i%2 == 0) || err != nil {
			t.Fatalf("key %d: got %v, %v", i, found, err)
		}
	}
}

func TestFaultsOfFilesAreErrors(t *testing.T) {
	full := errors.New("no space left")
	if err := newScratch(1, func() *file { return &file{failure: full} }).Open().Put("k", "v"); !errors.Is(err, full) {
		t.Errorf("a full disk: got %v", err)
	}
	f := new(file)
	store := newScratch(1, func() *file { return f }).Open()
	check(t, store.Put("k", "v"))
	f.Bytes()[f.Len()-1]++
	if _, _, err := store.Get("k"); err == nil || !strings.Contains(err.Error(), "checksum") {
		t.Errorf("a corrupt file: got %v", err)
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
	scratch := newScratch(5000, func() *file { return new(file) })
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
	for at := int64(100); at < 3000; at += 3 {
		check(t, errors.Join(push(left, at), push(right, at), left.Advance(at), right.Advance(at)))
	}
	if scratch.OnDisk() > 0 {
		t.Error("expired records were kept")
	}
}

// countingStore counts the entries that scans return.
type countingStore struct {
	engine.Store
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
		scratch := newScratch(1<<30, nil)
		scanned := 0
		changes := 0
		env := &engine.Env{Open: func() engine.Store { return countingStore{scratch.Open(), &scanned} }, Batch: 7}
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
