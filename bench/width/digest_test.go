package width_test

import (
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
)

// A digest stands for a result, whatever the order of its rows and columns, and however its values are spelled. The
// PostgreSQL protocol has only text, and the programs name and order the columns of * differently.
type digest struct {
	Count int
	Sum   uint64
	First string // a row to show if two results differ
}

func (d digest) String() string { return fmt.Sprintf("%d rows, such as %s", d.Count, d.First) }

func (d *digest) add(cells []any) {
	if d.Count == 0 {
		d.First = fmt.Sprintf("%.200s", fmt.Sprint(cells))
	}
	var row uint64
	for _, value := range cells {
		row += hash(value)
	}
	d.Count++
	d.Sum += mix(row)
}

// mix is not linear, so that a sum of its results changes when two rows exchange values.
func mix(n uint64) uint64 {
	const odd = 0x9e3779b97f4a7c15
	n = (n ^ n>>32 + 1) * odd
	return (n ^ n>>29) * odd
}

// hash returns 0 for null, which thus equals a missing member.
func hash(value any) (sum uint64) {
	switch v := value.(type) {
	case bool:
		return xxhash.Sum64String(strconv.FormatBool(v)[:1])
	case float64:
		// Sums differ in their last bits. Rounding in binary keeps short decimals away from the boundaries.
		const dropped = 20
		return mix((math.Float64bits(v) + 1<<(dropped-1)) >> dropped)
	case string:
		return hashText(v)
	case []any:
		for _, element := range v {
			sum = mix(sum + hash(element))
		}
	case map[string]any:
		for name, member := range v {
			sum += hash(member) * (xxhash.Sum64String(name) | 1)
		}
	}
	return sum
}

func hashText(text string) uint64 {
	if text == "" || !strings.ContainsAny(text[:1], `-0123456789[{"`) {
		return xxhash.Sum64String(text)
	}
	if len(text) >= len(time.DateOnly) && text[4] == '-' {
		plain := strings.Replace(strings.TrimSuffix(strings.TrimSuffix(text, "Z"), "+00"), "T", " ", 1)
		for _, layout := range []string{time.DateTime, time.DateOnly} {
			if t, err := time.Parse(layout, plain); err == nil {
				return mix(uint64(t.UnixMicro()))
			}
		}
	}
	if n, err := strconv.ParseFloat(text, 64); err == nil {
		return hash(n)
	}
	var value any
	if json.Unmarshal([]byte(text), &value) == nil {
		return hash(value)
	}
	if text[0] == '{' { // an array in PostgreSQL's format
		var elements []any
		for element := range strings.SplitSeq(strings.Trim(text, "{}"), ",") {
			elements = append(elements, element)
		}
		return hash(elements)
	}
	return xxhash.Sum64String(text)
}

func TestDigestIgnoresOnlySpellingAndOrder(t *testing.T) {
	of := func(rows ...[]any) uint64 {
		var d digest
		for _, row := range rows {
			d.add(row)
		}
		return d.Sum
	}
	want := of([]any{"a", 0.3, true, nil}, []any{"b", "2026-03-01T10:00:00.000Z", []any{1.0, 2.0}})
	if of([]any{"[1, 2]", "2026-03-01 10:00:00+00", "b"}, []any{"t", "0.30000000000000004", "a"}) != want {
		t.Error("another spelling changes the digest")
	}
	for name, other := range map[string]uint64{
		"a number":          of([]any{"a", 0.31, true}, []any{"b", "2026-03-01 10:00:00", "[1,2]"}),
		"exchanged values":  of([]any{"b", 0.3, true}, []any{"a", "2026-03-01 10:00:00", "[1,2]"}),
		"an array reversed": of([]any{"a", 0.3, true}, []any{"b", "2026-03-01 10:00:00", "[2,1]"}),
	} {
		if other == want {
			t.Errorf("the digest misses %s", name)
		}
	}
}
