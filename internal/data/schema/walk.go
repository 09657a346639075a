package schema

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
)

// This file has what the readers and writers of Avro and Protobuf share.

// A style is one of the forms of JSON that decode.Codec describes.
type style uint8

const (
	typedStyle    style = iota // Codec.Decode
	nativeStyle                // Codec.Native
	standardStyle              // Codec.Standard
	legacyStyle                // Codec.Legacy
	styles                     // the number of styles
)

// checkLimits is decode.CheckLimits for any style. Only typed JSON has the depth limit of SQL; the other styles have
// that of their format.
func (s style) checkLimits(text []byte, depth, formatLimit int) error {
	if s == typedStyle {
		return decode.CheckLimits(text, depth)
	}
	if depth >= formatLimit {
		return fmt.Errorf("the data is nested deeper than the limit of %d levels", formatLimit)
	}
	return decode.CheckLimits(text, 0)
}

// inField is decode.InField. It leaves out the outer names of a deep path, whose cost would be quadratic.
func inField(name string, depth int, err error) error {
	if depth >= value.MaxDepth {
		return err
	}
	return decode.InField(name, err)
}

// closeWith ends an array or object in which a comma follows each item.
func closeWith(dst []byte, bracket byte) []byte {
	if last := len(dst) - 1; dst[last] == ',' {
		dst = dst[:last]
	}
	return append(dst, bracket)
}

// validText replaces invalid UTF-8, which Avro's strings and those of proto2 can contain.
func validText(s string) string {
	if utf8.ValidString(s) {
		return s
	}
	return strings.ToValidUTF8(s, "\ufffd")
}

// appendShortDouble appends a number that has up to four digits after its point, as most amounts do, faster than strconv
// would. No two decimals of 15 digits have the same nearest double, so these digits are its shortest form. A whole
// number gets the given ending. For any other number, the result is dst and false.
func appendShortDouble(dst []byte, f float64, ending string) (_ []byte, ok bool) {
	const (
		unit  = 10_000
		limit = 1e15 / unit
	)
	size := math.Abs(f)
	unscaled := uint64(size*unit + 0.5)
	if !(size < limit) || float64(unscaled)/unit != size { // NaN fails the first comparison
		return dst, false
	}
	if math.Signbit(f) {
		dst = append(dst, '-')
	}
	dst = strconv.AppendUint(dst, unscaled/unit, 10)
	fraction := unscaled % unit
	if fraction == 0 {
		return append(dst, ending...), true
	}
	dst = append(dst, '.')
	for ; fraction != 0; fraction = fraction * 10 % unit {
		dst = append(dst, '0'+byte(fraction/(unit/10)))
	}
	return dst, true
}

// appendTypedDouble appends a double without a logical type in the typed style.
func appendTypedDouble(dst []byte, f float64) []byte {
	if dst, ok := appendShortDouble(dst, f, ".0"); ok {
		return dst
	}
	return value.AppendTyped(dst, decode.Float(f, 64))
}

// A part is a field of a record or an entry of a map. The output has parts in the order of their ranks and then their
// keys, whatever their order in the input.
type part struct {
	rank       int64
	key        string
	start, end int // in the output
}

func compareParts(a, b part) int {
	return cmp.Or(cmp.Compare(a.rank, b.rank), strings.Compare(a.key, b.key))
}

// isReplaced reports whether a later one of the sorted parts has the same rank and key.
func isReplaced(parts []part, i int) bool {
	return i+1 < len(parts) && compareParts(parts[i], parts[i+1]) == 0
}

// sortParts sorts parts, and reports whether they were in order and distinct already, as is usual.
func sortParts(parts []part) (unchanged bool) {
	for i := 1; i < len(parts); i++ {
		if a, b := &parts[i-1], &parts[i]; a.rank > b.rank || a.rank == b.rank && a.key >= b.key {
			slices.SortFunc(parts, func(a, b part) int { return cmp.Or(compareParts(a, b), a.start-b.start) })
			return false
		}
	}
	return true
}

// workspace is the memory that converting a record needs, and that the next record reuses.
type workspace struct {
	out     []byte
	scratch []byte      // is free again before the next value is converted
	parts   []part      // a stack, because records and maps are nested
	slots   []protoSlot // a stack too
	items   []protoItem
}

var workspaces = sync.Pool{New: func() any { return new(workspace) }}

// convert calls a function with an empty workspace, and returns a copy of what it has appended to out.
func convert(appendTo func(out []byte, w *workspace) ([]byte, error)) ([]byte, error) {
	const maxKept = 1 << 20
	w, _ := workspaces.Get().(*workspace)
	w.reset()
	out, err := appendTo(w.out[:0], w)
	if err != nil {
		return nil, err
	}
	if cap(out) > maxKept {
		return out, nil
	}
	w.out = out
	out = append([]byte{}, out...) // an empty result is not nil, which would be a tombstone
	workspaces.Put(w)
	return out, nil
}

func (w *workspace) reset() {
	w.parts = w.parts[:0]
	w.slots = w.slots[:0]
	w.items = append(w.items[:0], protoItem{}) // so that the index 0 can mean none
}

// arrange pops the parts from an index on, which are the end of dst, and puts their bytes in order. Of equal parts, it
// keeps the last. It returns the number of parts that it has dropped.
func (w *workspace) arrange(dst []byte, first int) (_ []byte, dropped int) {
	parts := w.parts[first:]
	w.parts = w.parts[:first]
	if len(parts) == 0 {
		return dst, 0
	}
	start := parts[0].start
	if sortParts(parts) {
		return dst, 0
	}
	w.scratch = append(w.scratch[:0], dst[start:]...)
	dst = dst[:start]
	for i, p := range parts {
		if isReplaced(parts, i) {
			dropped++
		} else {
			dst = append(dst, w.scratch[p.start-start:p.end-start]...)
		}
	}
	return dst, dropped
}

// setVarint replaces the one byte that has been reserved at an index for a count or length, which was not yet known.
func setVarint(dst []byte, at int, n uint64) []byte {
	if n < 0x80 {
		dst[at] = byte(n)
		return dst
	}
	var varint [binary.MaxVarintLen64]byte
	return slices.Replace(dst, at, at+1, binary.AppendUvarint(varint[:0], n)...)
}
