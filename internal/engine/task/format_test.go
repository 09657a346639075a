package task

import (
	"reflect"
	"testing"

	"ottla.dev/ottla/internal/engine/topology"
)

// The fixtures in this file follow docs/formats/streams.md. They are released, and must not change.

func TestWatermarkRecordVersion1(t *testing.T) {
	const fixture = "\x02\x02\x06\xd0\x0f\x02\x04in\x04"
	want := mark{1000, true, Holder{"in", 2}}
	if writer, partition, m, err := decodeMark([]byte(fixture)); writer != 1 || partition != 3 || m != want {
		t.Errorf("decoded %d, %d, %+v, %v", writer, partition, m, err)
	}
	got := encodeMark(1, 3, want)
	if string(got) != fixture || !IsMark(&topology.Record{Headers: []topology.Header{{Key: "ottla.watermark"}}}) {
		t.Errorf("encoded %q with the header %q", got, MarkHeader)
	}
}

func TestOffsetMetadataVersion1(t *testing.T) {
	lowest := mark{time: topology.Start, holder: Holder{"t", 3}}
	for _, c := range []struct {
		fixture string
		in      input
		state   *state
	}{
		{
			"ottla:AogO0A9UAARpbgIA",
			input{watermark: 900, highest: 1000, end: 42, own: mark{holder: Holder{"in", 1}}, marks: [][]mark{}},
			nil,
		},
		{"ottla:Ag7///////////8BAQIKAgQKc2F2ZWQCdAYECAgOEAQKDQQODA", input{
			watermark: 7, highest: topology.Start, end: -1, own: lowest,
			marks: [][]mark{{{time: 7}, {time: 9}, {time: 9}, {time: 2, idle: true}}, {{time: topology.End}, lowest}},
		}, &state{streamTime: 5, late: 1, bad: 2, saved: []byte("saved")}},
		{
			"ottla:AgAAAAIAAAAAAAAAAAACAhQG",
			input{marks: [][]mark{}},
			&state{saved: []byte{}, changelogs: []ChangelogEnd{{Store: 1, Offset: 10, Epoch: 3}}},
		},
	} {
		if got := encodeMetadata(&c.in, c.state); got != c.fixture {
			t.Errorf("encoded %s, want %s", got, c.fixture)
		}
		c.in.spec = &topology.Input{Internal: len(c.in.marks) > 0}
		got := input{spec: c.in.spec, own: c.in.own, marks: make([][]mark, len(c.in.marks))}
		s := &state{}
		err := decodeMetadata(c.fixture, &got, s)
		if err != nil || !reflect.DeepEqual(got, c.in) || c.state != nil && !reflect.DeepEqual(s, c.state) {
			t.Errorf("%s decoded as %+v and %+v, %v", c.fixture, got, s, err)
		}
	}
}

func TestOffsetMetadataVersion2(t *testing.T) {
	const fixture = "ottla:BBLQDwoAAAAAAAAAAAAAAIgO7A4E"
	want := input{
		next:     3,
		marks:    [][]mark{},
		released: released{before: 9, last: sortKey{1000, 5}, highest: 8},
		progress: &progress{emitted: 900, highest: 950, unfinished: 2},
	}
	if got := encodeMetadata(&want, nil); got != fixture {
		t.Errorf("encoded %s", got)
	}
	got := input{next: 3, marks: [][]mark{}}
	if err := decodeMetadata(fixture, &got, &state{}); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("decoded %+v, %v", got, err)
	}
}

func TestStampVersion1(t *testing.T) {
	r := topology.Record{Timestamp: 1000, Headers: []topology.Header{{Key: "ottla.order", Value: []byte("\x0a\x0e")}}}
	unstamp(&r)
	if r.Time != 1005 || r.Written != 1007 || len(r.Headers) != 0 {
		t.Errorf("decoded %+v", r)
	}
}
