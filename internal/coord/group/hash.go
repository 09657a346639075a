package group

import (
	"encoding/binary"
	"slices"
	"unicode/utf16"

	"github.com/zeebo/xxh3"

	"ottla.dev/ottla/internal/metadata/image"
)

// A group's metadata hash detects changes to its subscribed topics. It matches Kafka's, so that a
// group can move between Kafka and Ottla brokers: 64-bit XXH3 over these little-endian fields.
//
//	topic: 0x00, ID as two int64, name, partition count int32, then for each partition
//	       its index int32 and for each of its racks, sorted: length int32, rack
//	group: the topic hashes as int64, ordered by topic name; 0 without topics
//
// A string is encoded as its UTF-16 code units followed by their count as an int32.

// topicsHash returns the metadata hash of the named topics, which must be sorted. Topics that do
// not exist are skipped.
func (m *Machine) topicsHash(img *image.Image, names []string) int64 {
	var b []byte
	for _, name := range names {
		if t, ok := img.Topic(name); ok {
			h, known := m.hashes[t]
			if !known {
				h = topicHash(img, t)
				m.hashes[t] = h
			}
			b = binary.LittleEndian.AppendUint64(b, h)
		}
	}
	if b == nil {
		return 0
	}
	return int64(xxh3.Hash(b))
}

func topicHash(img *image.Image, t *image.Topic) uint64 {
	b := []byte{0}
	b = binary.LittleEndian.AppendUint64(b, binary.BigEndian.Uint64(t.ID[:8]))
	b = binary.LittleEndian.AppendUint64(b, binary.BigEndian.Uint64(t.ID[8:]))
	b = appendText(b, t.Name)
	b = binary.LittleEndian.AppendUint32(b, uint32(t.NumPartitions()))
	var racks []string
	for n, p := range t.Partitions() {
		b = binary.LittleEndian.AppendUint32(b, uint32(n))
		racks = racks[:0]
		for _, id := range p.Replicas {
			if broker, ok := img.Broker(id); ok && broker.Rack != nil {
				racks = append(racks, *broker.Rack)
			}
		}
		slices.Sort(racks)
		for _, rack := range racks {
			b = binary.LittleEndian.AppendUint32(b, uint32(len(utf16.Encode([]rune(rack)))))
			b = appendText(b, rack)
		}
	}
	return xxh3.Hash(b)
}

func appendText(b []byte, s string) []byte {
	units := utf16.Encode([]rune(s))
	for _, u := range units {
		b = binary.LittleEndian.AppendUint16(b, u)
	}
	return binary.LittleEndian.AppendUint32(b, uint32(len(units)))
}
