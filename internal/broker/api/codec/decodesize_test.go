package codec

import (
	"encoding/binary"
	"maps"
	"runtime"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/test/suite"
)

// greedy builds the request body that makes kmsg allocate the most: one array filled with minimal
// elements, each of which has some unknown tagged fields.
type greedy struct {
	b       []byte
	flex    bool
	version int16
	into    *field // the array to fill, nil for none
	tags    int    // unknown tagged fields per element
	size    int    // target size of the body
}

func (g *greedy) length(n int) {
	if g.flex {
		g.b = binary.AppendUvarint(g.b, uint64(n+1))
	} else {
		g.b = binary.BigEndian.AppendUint32(g.b, uint32(n))
	}
}

func (g *greedy) tagged(n int) {
	if !g.flex {
		return
	}
	g.b = binary.AppendUvarint(g.b, uint64(n))
	for i := range n {
		g.b = binary.AppendUvarint(g.b, uint64(50+i))
		g.b = append(g.b, 0)
	}
}

// holds reports whether the field f is, or contains, the array that is to be filled.
func (g *greedy) holds(f *field) bool {
	if f == g.into {
		return true
	}
	for i := range f.each {
		if g.holds(&f.each[i]) {
			return true
		}
	}
	return false
}

func (g *greedy) fields(fields []field) {
	for i := range fields {
		if f := &fields[i]; g.version >= f.from && g.version <= f.to {
			g.field(f)
		}
	}
}

func (g *greedy) field(f *field) {
	switch f.kind {
	case 'n':
		g.b = append(g.b, make([]byte, f.size)...)
	case 's':
		if g.flex {
			g.b = append(g.b, 1)
		} else {
			g.b = append(g.b, 0, 0)
		}
	case 'b':
		g.length(0)
	case '{', '<':
		if f.kind == '{' {
			g.b = append(g.b, 1)
		}
		g.fields(f.each)
		g.tagged(g.tags)
	case '[', '(':
		g.array(f)
	}
}

func (g *greedy) array(f *field) {
	n := 0
	if g.holds(f) {
		n = 1
	}
	one := &greedy{flex: g.flex, version: g.version, into: g.into, tags: g.tags, size: g.size}
	if f == g.into {
		one.into = nil
	}
	one.fields(f.each)
	if f.kind == '[' {
		one.tagged(g.tags)
	}
	if f == g.into {
		n = max(1, min(MaxElements, (g.size-len(g.b))/len(one.b)))
	}
	g.length(n)
	for range n {
		g.b = append(g.b, one.b...)
	}
}

func arrays(fields []field) (out []*field) {
	for i := range fields {
		if k := fields[i].kind; k == '[' || k == '(' {
			out = append(out, &fields[i])
		}
		out = append(out, arrays(fields[i].each)...)
	}
	return out
}

// expansion returns the measured decoded size of a worst-case request body and the upper bound from
// Shape.Check, both as multiples of the encoded size.
func expansion(t *testing.T, req kmsg.Request, shape Shape, into *field, tags int) (took, bound float64) {
	t.Helper()
	g := greedy{flex: req.IsFlexible(), version: req.GetVersion(), into: into, tags: tags, size: 16 << 10}
	g.fields(shape)
	if into == nil {
		g.tagged(9 << 10) // top-level tagged fields
	} else {
		g.tagged(0)
	}
	memory, ok, _ := shape.Check(g.b, g.version, g.flex)
	if !ok {
		t.Fatalf("%s version %d: the greedy body is none", kmsg.Key(req.Key()).Name(), g.version)
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if err := req.ReadFrom(g.b); err != nil {
		t.Fatalf("%s version %d: %v", kmsg.Key(req.Key()).Name(), g.version, err)
	}
	runtime.ReadMemStats(&after)
	size := float64(max(1, len(g.b)))
	return float64(after.TotalAlloc-before.TotalAlloc) / size, float64(memory+4<<10) / size
}

// oldestVersion holds the oldest version that Kafka 4.4 accepts, if it is not 0. Shapes do not
// describe older versions.
var oldestVersion = map[kmsg.Key]int16{
	kmsg.Fetch:                   4,
	kmsg.ListOffsets:             1,
	kmsg.OffsetCommit:            2,
	kmsg.OffsetFetch:             1,
	kmsg.CreateTopics:            2,
	kmsg.DeleteTopics:            1,
	kmsg.OffsetForLeaderEpoch:    2,
	kmsg.WriteTxnMarkers:         1,
	kmsg.DescribeACLs:            1,
	kmsg.CreateACLs:              1,
	kmsg.DeleteACLs:              1,
	kmsg.DescribeConfigs:         1,
	kmsg.AlterReplicaLogDirs:     1,
	kmsg.DescribeLogDirs:         1,
	kmsg.CreateDelegationToken:   1,
	kmsg.RenewDelegationToken:    1,
	kmsg.ExpireDelegationToken:   1,
	kmsg.DescribeDelegationToken: 1,
	kmsg.AlterPartition:          2,
}

// Package wire reserves memory for a request before reading it, based only on its length.
func TestDecodedSizeStaysWithinReservation(t *testing.T) {
	if suite.Race {
		t.Skip("allocations are larger under the race detector")
	}
	worst := 0.0
	for _, key := range slices.Sorted(maps.Keys(shapes)) {
		shape := ShapeOf(key)
		req := key.Request()
		for version := oldestVersion[key]; version <= req.MaxVersion(); version++ {
			req.SetVersion(version)
			for _, into := range append(arrays(shape), nil) {
				if into != nil && (version < into.from || version > into.to) {
					continue
				}
				for _, tags := range []int{0, 1, 9} {
					x, bound := expansion(t, req, shape, into, tags)
					for i := 0; i < 3 && x > min(bound, wire.DecodeFactor); i++ { // retry: goroutines left by earlier tests can only inflate the measurement
						again, _ := expansion(t, req, shape, into, tags)
						x = min(x, again)
					}
					if x > bound {
						t.Errorf(
							"%s version %d with %d tags in each element takes %.0f times its size, expected were %.0f",
							key.Name(), version, tags, x, bound)
					}
					worst = max(worst, x)
					if x > wire.DecodeFactor {
						t.Errorf("%s version %d with %d tags in each element takes %.0f times its size, booked are %d",
							key.Name(), version, tags, x, wire.DecodeFactor)
					}
				}
			}
		}
	}
	if worst < wire.DecodeFactor*3/4 {
		t.Errorf("the worst body takes %.0f times its size: booking %d is too careful, or these bodies are not greedy",
			worst, wire.DecodeFactor)
	}
	t.Logf("the worst takes %.0f times its size", worst)
}
