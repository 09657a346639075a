package storage

import (
	"encoding/binary"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

func TestOffsetAfterDoesNotTrustTheIndex(t *testing.T) {
	r := newJournalRig(t, 1, JournalConfig{})
	l := r.logs[0]
	value := strings.Repeat("x", 10_000)
	for range 50 {
		lead(t, l, plain(1, 1000, value))
	}
	// Give each entry the offset of a later batch, as in an index that a follower of Kafka 3.9 wrote.
	l.mu.Lock()
	for entry := l.active().index.tail; len(entry) > 0; entry = entry[format.IndexEntrySize:] {
		binary.BigEndian.PutUint32(entry, binary.BigEndian.Uint32(entry)+9)
	}
	l.mu.Unlock()

	c, err := l.Read(0, l.EndOffset(), 2*longChunk, true)
	r.must(err)
	defer c.Close()
	want := model.Offset(int(c.Len()) / len(plain(1, 1000, value)))
	if c.next == want {
		t.Fatal("the chunk does not end at an index entry")
	}
	if got := l.OffsetAfter(&c, 0); got != want {
		t.Errorf("the read continues at offset %d, want %d", got, want)
	}
}
