package batch

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
)

// threeBatches returns batches of different sizes, of which the second has no records.
func threeBatches(t *testing.T) []Batch {
	return []Batch{
		newDraft(rec(0, 0, []byte("k"), []byte("v"))).bytes(t),
		newDraft().bytes(t),
		newDraft(rec(0, 0, nil, []byte("first")), rec(0, 1, nil, []byte("second"))).bytes(t),
	}
}

// checkWalk checks that All yields the batches of want, and then any other bytes of data with tailErr. First
// must agree with it at every step.
func checkWalk(t *testing.T, name string, data []byte, want []Batch, tailErr error) {
	t.Helper()
	rest := data
	for b, err := range All(data) {
		if len(rest) == 0 || len(b) == 0 || &b[0] != &rest[0] {
			t.Fatalf("%s: got %d bytes that are not a view of the remaining %d", name, len(b), len(rest))
		}
		first, firstErr := First(rest)
		if len(want) == 0 {
			if len(b) != len(rest) || !errors.Is(err, tailErr) {
				t.Fatalf("%s: the tail has %d bytes and %v, want %d and %v", name, len(b), err, len(rest), tailErr)
			}
			if first != nil || !errors.Is(firstErr, tailErr) {
				t.Fatalf("%s: First of the tail returns %d bytes and %v", name, len(first), firstErr)
			}
			if errors.Is(err, ErrShort) != (tailErr == ErrShort) {
				t.Fatalf("%s: a malformed batch passes for a truncated one: %v", name, err)
			}
			rest = nil
			continue
		}
		if err != nil || !bytes.Equal(b, want[0]) || cap(b) != len(b) {
			t.Fatalf("%s: got %x of capacity %d and %v, want %x", name, b, cap(b), err, want[0])
		}
		if firstErr != nil || !bytes.Equal(first, b) {
			t.Fatalf("%s: First returns %x and %v, want %x", name, first, firstErr, b)
		}
		want = want[1:]
		rest = rest[len(b):]
	}
	if len(want) > 0 || len(rest) > 0 {
		t.Fatalf("%s: %d batches and %d bytes were not yielded", name, len(want), len(rest))
	}
}

func TestAllYieldsNothingForNoData(t *testing.T) {
	checkWalk(t, "nil", nil, nil, nil)
	checkWalk(t, "empty", []byte{}, nil, nil)
	if b, err := First(nil); b != nil || !errors.Is(err, ErrShort) {
		t.Errorf("First returns %x and %v", b, err)
	}
}

func TestAllYieldsWholeBatchesWithoutCheckingTheirCRC(t *testing.T) {
	batches := threeBatches(t)
	checkWalk(t, "intact", slices.Concat(batches...), batches, nil)
	batches[1][atCRC] ^= 1
	checkWalk(t, "wrong CRC", slices.Concat(batches...), batches, nil)
}

func TestAllReportsATruncationAtEveryByte(t *testing.T) {
	batches := threeBatches(t)
	data := slices.Concat(batches...)
	start := 0
	for i, b := range batches {
		for end := start; end < start+len(b); end++ {
			checkWalk(t, fmt.Sprintf("%d bytes", end), data[:end], batches[:i], ErrShort)
		}
		start += len(b)
	}
}

func TestAllEndsAtAMalformedBatch(t *testing.T) {
	length := func(n int32) func(Batch) {
		return func(b Batch) { binary.BigEndian.PutUint32(b[atLength:], uint32(n)) }
	}
	magic := func(m byte) func(Batch) {
		return func(b Batch) { b[atMagic] = m }
	}
	for name, x := range map[string]struct {
		damage func(Batch)
		want   error
	}{
		"length 0":               {length(0), ErrCorrupt},
		"length below a header":  {length(HeaderSize - LengthEnd - 1), ErrCorrupt},
		"length that stays here": {length(-LengthEnd), ErrCorrupt},
		"smallest length":        {length(math.MinInt32), ErrCorrupt},
		"largest length":         {length(math.MaxInt32), ErrShort},
		"magic 1":                {magic(1), ErrInvalid},
		"magic 3":                {magic(3), ErrInvalid},
		"zeros":                  {func(b Batch) { clear(b) }, ErrInvalid},
	} {
		for i := range threeBatches(t) {
			batches := threeBatches(t)
			x.damage(batches[i])
			checkWalk(t, fmt.Sprintf("%s in batch %d", name, i), slices.Concat(batches...), batches[:i], x.want)
		}
	}
}

func TestAllStopsEarlyAndCanBeRepeated(t *testing.T) {
	batches := threeBatches(t)
	withTail := append(slices.Concat(batches...), 0)
	all := All(withTail)
	for want := 1; want <= len(batches)+1; want++ {
		calls := 0
		all(func(Batch, error) bool {
			calls++
			return calls < want
		})
		if calls != want {
			t.Errorf("stopped after %d pairs, but got %d", want, calls)
		}
	}
}

func TestAllAllocatesNothing(t *testing.T) {
	data := slices.Concat(threeBatches(t)...)
	for name, data := range map[string][]byte{
		"whole":                 data,
		"truncated in a body":   data[:len(data)-1],
		"truncated in a header": data[:atMagic],
	} {
		allocs := testing.AllocsPerRun(10, func() {
			size := 0 // would move to the heap if the loop's body escaped
			for b := range All(data) {
				size += len(b)
			}
			if size != len(data) {
				t.Fatalf("%s: got %d of %d bytes", name, size, len(data))
			}
		})
		if allocs != 0 {
			t.Errorf("%s: %v allocations", name, allocs)
		}
	}
}
