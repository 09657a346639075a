package restproxy

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestTombstoneReachesThePartitionsOfItsKey(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.createTopic("people", 6, "cleanup.policy=compact")
	producer := f.newClient(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for _, partition := range []int32{0, 2} {
		record := &kgo.Record{Topic: "people", Partition: partition, Key: []byte("c7"), Value: []byte("v")}
		f.check(producer.ProduceSync(t.Context(), record).FirstErr())
	}
	f.expect("POST /topics/people", `{"records":[{"key":"Yzc=","value":null}]}`, 200, `"partition":0,"offset":1`,
		"Content-Type: "+formatBinary.mediaType())
	ends, err := f.admin.ListEndOffsets(t.Context(), "people")
	f.check(err)
	for partition, want := range []int64{2, 0, 2, 0, 0, 0} {
		if got := ends["people"][int32(partition)].Offset; got != want {
			t.Errorf("partition %d has %d records, want %d", partition, got, want)
		}
	}
}
