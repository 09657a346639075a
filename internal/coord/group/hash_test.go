package group

import (
	"encoding/hex"
	"testing"

	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// The expected hashes were written by Apache Kafka 4.4.0 for topics with these IDs on one broker in
// rack r1.
func TestTheHashIsKafkas(t *testing.T) {
	topics := []struct {
		name, id   string
		partitions int32
	}{
		{"d322x-0-t", "67ce5455266c48708459b1eee283b526", 4},
		{"d326x-0-t", "262b4443b226491185cc7d1ed513a3c0", 2},
		{"d326x-0-u", "8558154872954810a2c9c028451775cc", 2},
	}
	rack := "r1"
	broker := record.NewRegisterBrokerRecord()
	broker.BrokerID = 1
	broker.Rack = &rack
	recs := []record.Metadata{broker}
	for _, topic := range topics {
		tr := record.NewTopicRecord()
		tr.Name = topic.name
		if _, err := hex.Decode(tr.TopicID[:], []byte(topic.id)); err != nil {
			t.Fatal(err)
		}
		recs = append(recs, tr)
		for p := range topic.partitions {
			pr := record.NewPartitionRecord()
			pr.TopicID = tr.TopicID
			pr.PartitionID = p
			pr.Replicas = []int32{1}
			recs = append(recs, pr)
		}
	}
	img, _, err := image.Empty().Apply(0, 1, recs)
	if err != nil {
		t.Fatal(err)
	}
	m := New(Config{})
	for _, of := range []struct {
		names []string
		want  int64
	}{
		{nil, 0},
		{[]string{"d322x-0-u"}, 0},
		{[]string{"d322x-0-t"}, -7526295182437065563},
		{[]string{"d326x-0-t"}, -6509636666851050},
		{[]string{"d326x-0-t", "d326x-0-u"}, -1145682929398799543},
		{[]string{"d326x-0-u", "nowhere"}, -2855202949616368238},
	} {
		for range 2 { // the second round uses the cache
			if got := m.topicsHash(img, of.names); got != of.want {
				t.Errorf("hash of %q is %d, want %d", of.names, got, of.want)
			}
		}
	}
}
