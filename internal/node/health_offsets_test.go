package node_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/test/memcluster"
)

func TestPlainWritesDoNotLookLikeAnOpenTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 1, nil)
		c.CreateTopic("orders", 1, nil)
		c.Net.SetDelay(func(string, string) time.Duration { return time.Millisecond })
		producer := c.Client(kgo.ProducerLinger(0))
		var writing sync.WaitGroup
		defer writing.Wait()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		writing.Go(func() {
			for ctx.Err() == nil {
				producer.ProduceSync(ctx, &kgo.Record{Topic: "orders"})
			}
		})

		adm := c.Admin()
		for end := int64(0); end < 50; {
			ranges, err := admin.ListOffsetRanges(ctx, adm, []string{"orders"})
			if err != nil {
				t.Fatal(err)
			}
			end = ranges.Ends["orders"][0].Offset
			if stable := ranges.Stable["orders"][0].Offset; stable != end {
				t.Fatalf("the last stable offset is %d, and the end offset %d", stable, end)
			}
		}
	})
}
