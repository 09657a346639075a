package topics

import (
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/tombstone"
)

const (
	// keyBudget is how many bytes of a topic the console reads in full to find the key of a tombstone.
	keyBudget  = 32 << 20
	keyTimeout = 10 * time.Second
)

// addressed returns a copy of a tombstone for each partition that holds its key. It returns any other record, and a
// tombstone with a chosen partition or an unknown key, as it is.
func (t *topic) addressed(record *kgo.Record) ([]*kgo.Record, error) {
	if record.Partition >= 0 || !tombstone.Is(record.Key, record.Value) {
		return []*kgo.Record{record}, nil
	}
	index := tombstone.NewIndex(t.r.Kafka, t.Name, tombstone.Options{Budget: keyBudget, Timeout: keyTimeout})
	if err := index.Update(t.r.Ctx); err != nil {
		return nil, err
	}
	var copies []*kgo.Record
	for _, partition := range index.Partitions(record.Key) {
		addressed := *record
		addressed.Partition = partition
		copies = append(copies, &addressed)
	}
	if len(copies) == 0 {
		return []*kgo.Record{record}, nil
	}
	return copies, nil
}
