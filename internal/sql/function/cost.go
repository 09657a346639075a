package function

import (
	"math"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
)

// A call cannot be interrupted, and has allocated its result by the time that the caller can measure it. So the caller
// gets an estimate first.

// MaxText limits the text that an expression builds, because nested calls can multiply its length.
const MaxText = 64 << 20

// ErrTooLarge is returned for a result beyond MaxText, and for too many matches of a pattern.
var ErrTooLarge = sqlstate.Errorf(sqlstate.ProgramLimitExceeded, "value too large")

const (
	// elementBytes is the size of a value.Value, which a function may need for each element of an array or a document.
	elementBytes = 32
	// smallContainer is the length up to which counting the elements is not worth its time.
	smallContainer = 16 << 10
)

// Cost is an estimate of what a call needs.
type Cost struct {
	// Bytes is the memory for a result that is larger than the arguments, and for the elements of those.
	Bytes int64
	// Steps is the number of bytes that the call reads, or of the pairs of them that it may compare.
	Steps int64
}

// IsCheap reports whether the Cost of a call is sure to be negligible, given the bytes of text in its arguments.
func (c *Scalar) IsCheap(text int) bool {
	const short = 256
	return text <= short && c.growth == nil
}

// Cost estimates Call for the same arguments.
func (c *Scalar) Cost(args []value.Value) (cost Cost) {
	for i, v := range args {
		cost.Steps += size(v)
		if len(v.S) > smallContainer && c.takesContainer(i) {
			cost.Bytes += elementBytes * mostElements(v)
		}
	}
	if c.comparesPairs {
		cost.Steps += product(size(args[0]), size(args[1]))
	}
	if c.growth != nil {
		cost.Bytes += c.growth(args)
	}
	return cost
}

func (c *Scalar) takesContainer(index int) bool {
	for i := range c.signatures {
		if p := c.signatures[i].param(index); p == Array || p == JSON {
			return true
		}
	}
	return false
}

// comparesPairs reports whether a function may compare each byte of its first argument with each of its second.
func comparesPairs(s Signature) bool {
	switch s.Name {
	case "translate", "btrim", "ltrim", "rtrim", MatchElements:
		return true
	}
	return len(s.Params) > 1 && s.Params[0] == Text && s.Params[1] == Setting
}

// growthOf returns the estimate of the result's length for a function that can multiply its input, or nil.
func growthOf(name string) func([]value.Value) int64 {
	switch name {
	case "repeat":
		return func(a []value.Value) int64 { return product(size(a[0]), count(a[1])) }
	case "lpad", "rpad":
		return func(a []value.Value) int64 { return product(count(a[1]), 1) }
	case "replace":
		return replacedSize
	case "array_replace":
		return replacedArraySize
	case "array_to_string":
		return func(a []value.Value) int64 { return product(mostElements(a[0]), size(a[1])) }
	case "array_fill":
		return filledSize
	}
	return nil
}

func replacedSize(a []value.Value) int64 {
	if a[1].S == "" || size(a[2]) <= size(a[1]) {
		return 0
	}
	return product(int64(strings.Count(a[0].S, a[1].S)), size(a[2]))
}

func replacedArraySize(a []value.Value) (total int64) {
	if most := product(mostElements(a[0]), itemSize(a[2])); most <= smallContainer {
		return most
	}
	array, _ := Array.Convert(a[0])
	return size(array) + product(occurrences(array, a[1]), itemSize(a[2]))
}

// occurrences counts the elements in all dimensions that are not distinct from a value.
func occurrences(array, sought value.Value) (n int64) {
	if array.Kind != value.Array {
		return 0
	}
	for it := array.Items(); it.Next(); {
		if v := it.Value(); equal(v, sought) {
			n++
		} else {
			n += occurrences(v, sought)
		}
	}
	return n
}

func filledSize(a []value.Value) int64 {
	if len(a[1].S) > smallContainer { // the call rejects so many dimensions
		return 0
	}
	total := itemSize(a[0])
	lengths, _ := Array.Convert(a[1])
	for _, length := range elements(lengths) {
		total = product(total, count(length))
	}
	return total
}

func size(v value.Value) int64 { return int64(len(v.S)) }

// itemSize returns the length of a value as an element of an array, with its comma.
func itemSize(v value.Value) int64 {
	if v.S != "" {
		return size(v) + int64(len(`"",`))
	}
	return int64(len(value.AppendTyped(nil, v)) + len(","))
}

// mostElements also counts the commas inside strings.
func mostElements(v value.Value) int64 { return int64(strings.Count(v.S, ",")) + 1 }

// count returns an argument as a number of repetitions. It is 0 for one that the call will reject.
func count(v value.Value) int64 {
	n, _ := value.Cast(v, value.Bigint)
	return max(n.N, 0)
}

// product multiplies numbers that are not negative. It saturates at a value to which others can still be added.
func product(a, b int64) int64 {
	const most = math.MaxInt32
	return min(a, most) * min(b, most)
}
