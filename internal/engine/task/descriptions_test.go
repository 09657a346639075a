package task

import (
	"bytes"
	"encoding/base64"
	"reflect"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/engine/topology"
)

func TestDescriptionsTakeOnlySpareMetadata(t *testing.T) {
	full := bytes.Repeat([]byte("f"), maxDescriptions)
	brief := bytes.Repeat([]byte("b"), maxDescriptions/2)
	for _, c := range []struct {
		ends, marks int
		want        []byte
	}{{0, 1, full}, {1, 1, full}, {maxChangelogEnds, 1, brief}, {maxChangelogEnds, 150, nil}} {
		s := state{saved: make([]byte, topology.MaxSaved)}
		for range c.ends {
			s.changelogs = append(s.changelogs, ChangelogEnd{Store: 1 << 31, Offset: 1 << 30})
		}
		in := repartitioned(nil)
		for i := range int64(c.marks) {
			in.marks[0] = append(in.marks[0], mark{time: i * 1_000_003})
		}
		without := encodeMetadata(in, &s)
		s.descriptions = appendDescription(nil, 7, full)
		s.briefDescriptions = appendDescription(nil, 7, brief)
		with := encodeMetadata(in, &s)
		if got := Descriptions(with)[7]; !bytes.Equal(got, c.want) || len(with) > 4096 {
			t.Errorf("%d ends, %d marks: a description of %d bytes in %d", c.ends, c.marks, len(got), len(with))
		}

		// Release 1.0.0 ignores what follows the fields that it knows.
		raw := func(metadata string) []byte {
			b, _ := base64.RawStdEncoding.DecodeString(strings.TrimPrefix(metadata, metadataPrefix))
			return b
		}
		if !bytes.HasPrefix(raw(with), raw(without)) || len(ChangelogEnds(with)) != c.ends {
			t.Errorf("%d ends, %d marks: the descriptions have changed the fields before them", c.ends, c.marks)
		}
	}
}

func TestDescriptionsAndProgressShareTheMetadata(t *testing.T) {
	for _, descriptions := range [][]byte{nil, appendDescription(nil, 7, []byte("d"))} {
		in := repartitioned()
		in.progress = &progress{emitted: 1, highest: 2, unfinished: 3}
		var s state
		got := repartitioned()
		err := decodeMetadata(encodeMetadata(in, &state{descriptions: descriptions}), got, &s)
		if err != nil || !reflect.DeepEqual(got.progress, in.progress) || !bytes.Equal(s.descriptions, descriptions) {
			t.Errorf("decoded the progress %v and the descriptions %q, %v", got.progress, s.descriptions, err)
		}
	}
}
