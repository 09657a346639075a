package fetch_test

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

func TestScanRangeStartsAndEndsWithinBatches(t *testing.T) {
	ctx, cluster, broker := newFakeCluster(t)
	for range 3 {
		var builder batch.Builder
		builder.Reset(batch.Plain(model.Offset(broker.end()), 0))
		builder.Add(10, nil, []byte("a"))
		builder.Add(20, []byte("k"), []byte("b"))
		broker.log = append(broker.log, mustBuild(&builder))
	}
	var got string
	bounds := fetch.Range{From: fetch.At(1), To: 5}
	err := fetch.ScanRange(ctx, cluster.topic(), 0, bounds, fetch.Config{}, func(r *kgo.Record) error {
		got += fmt.Sprintf("%s%d@%d:%s=%s ", r.Topic, r.Offset, r.Timestamp.UnixMilli(), r.Key, r.Value)
		return nil
	})
	if want := "t1@20:k=b t2@10:=a t3@20:k=b t4@10:=a "; got != want || err != nil {
		t.Errorf("got %q and %v, want %q", got, err, want)
	}
}
