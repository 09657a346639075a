package catalog

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Stored signatures must stay valid; see docs/formats/sql.md.
func TestSignedContentOfVersion1(t *testing.T) {
	const want = `["query","ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"]`
	header := kgo.RecordHeader{Key: "ottla_owner", Value: []byte("s")}
	got := ownershipOf(&kgo.Record{Value: []byte("abc"), Headers: []kgo.RecordHeader{header}})
	if got.Signature != "s" || string(got.Digest.Content()) != want {
		t.Errorf("got the signature %q of %s", got.Signature, got.Digest.Content())
	}
}
