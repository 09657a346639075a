package task

import (
	"reflect"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/engine/topology"
)

func repartitioned(marks ...[]mark) *input {
	return &input{spec: &topology.Input{Internal: true}, marks: marks}
}

func TestMetadataRoundTripAndTruncation(t *testing.T) {
	in := repartitioned(
		[]mark{{time: 7, holder: Holder{"t", 3}}, {time: 9}, {time: 9}, {time: 2, idle: true}},
		[]mark{{time: topology.End}, {time: topology.Start, idle: true}})
	in.watermark = 7
	in.highest = topology.Start
	in.end = -1
	in.own = in.lowestMark()
	want := state{streamTime: 5, late: 1, bad: 2, saved: []byte("saved")}
	metadata := encodeMetadata(in, &want)
	for n := len(metadataPrefix); n <= len(metadata); n++ {
		var s state
		got := repartitioned(nil, nil)
		err := decodeMetadata(metadata[:n], got, &s)
		got.own = got.lowestMark()
		if n < len(metadata) && err == nil {
			t.Errorf("%d of %d bytes were accepted", n, len(metadata))
		} else if n == len(metadata) && (err != nil || !reflect.DeepEqual(got, in) || !reflect.DeepEqual(s, want)) {
			t.Errorf("decoded %+v and %+v, %v", got, s, err)
		}
	}
	err := decodeMetadata(metadataPrefix+"Bg", in, &want)
	if err == nil || !strings.Contains(err.Error(), "version 3") {
		t.Errorf("a later version: %v", err)
	}
}

func TestMetadataOfManyWritersFitsTheBrokersLimit(t *testing.T) {
	marks := []mark{{time: topology.End}}
	for i := range int64(2000) {
		marks = append(marks, mark{time: i * 1_000_003})
	}
	metadata := encodeMetadata(repartitioned(marks), &state{saved: make([]byte, topology.MaxSaved)})
	got := repartitioned(nil)
	err := decodeMetadata(metadata, got, &state{})
	if err != nil || len(metadata) > 4096 || len(got.marks[0]) != len(marks) || got.marks[0][0] != marks[0] {
		t.Errorf("%d bytes, %v", len(metadata), err)
	}
}
