package tombstone_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/tombstone"
	"ottla.dev/ottla/internal/kafka/keyhash"
	"ottla.dev/ottla/internal/test/memcluster"
)

func TestPartitionsOfAKey(t *testing.T) {
	const (
		count = 4
		keys  = 2000
	)
	crc := func(key []byte) int32 { return keyhash.CRC32(key, count) }
	fewer := func(key []byte) int32 { return keyhash.Murmur2(key, count-1) }
	custom := func(key []byte) int32 { return int32(key[len(key)-1]) % count }
	for name, c := range map[string]struct {
		place  func([]byte) int32
		budget int64
		want   []int32 // nil for the key's own partition
	}{
		"librdkafka":                {crc, 1 << 20, nil},
		"fewer partitions":          {fewer, 1 << 20, nil},
		"custom":                    {custom, 1 << 20, nil},
		"sampled, librdkafka":       {crc, 1, nil},
		"sampled, fewer partitions": {fewer, 1, []int32{0, 1, 2}},
		"sampled, custom":           {custom, 1, []int32{0, 1, 2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := memcluster.Start(t, 1, nil)
				cluster.CreateTopic("t", count, memcluster.Props{"cleanup.policy": "compact"})
				client := cluster.Client(kgo.RecordPartitioner(kgo.ManualPartitioner()),
					kgo.ProducerBatchMaxBytes(8192))
				var records []*kgo.Record
				for i := range keys {
					key := fmt.Appendf(nil, "k%d", i)
					records = append(records,
						&kgo.Record{Topic: "t", Partition: c.place(key), Key: key, Value: make([]byte, 100)})
				}
				index := tombstone.NewIndex(client, "t", tombstone.Options{Budget: c.budget, Timeout: time.Minute})
				for half := range slices.Chunk(records, keys/2) {
					if err := client.ProduceSync(cluster.Context(), half...).FirstErr(); err != nil {
						t.Fatal(err)
					}
					if err := index.Update(cluster.Context()); err != nil {
						t.Fatal(err)
					}
				}
				for _, r := range records {
					want := c.want
					if want == nil {
						want = []int32{r.Partition}
					}
					if got := index.Partitions(r.Key); !slices.Equal(got, want) {
						t.Fatalf("%s: got %v, want %v", r.Key, got, want)
					}
				}
			})
		})
	}
}
