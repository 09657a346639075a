package store_test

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

	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/test/seed"
)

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

func newScratch(limit int64, create func() *file) *store.Scratch {
	return store.NewScratch(store.NewBudget(limit), func() (store.File, error) { return create(), nil },
		func() error { return nil })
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
