package console_test

import (
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/test/consoletest"
	"ottla.dev/ottla/ottlatest"
)

// BenchmarkTenThousandGroups measures the pages that cover all groups. It pauses between requests, so
// that they also meet the reloads of the session's cache, and reports the first and the slowest.
func BenchmarkTenThousandGroups(b *testing.B) {
	bootstrap := ottlatest.NewCluster(b).Bootstrap()
	browser := consoletest.New(b, bootstrap, web.Config{})
	var g errgroup.Group
	g.SetLimit(32)
	for i := range 100 {
		topic := fmt.Sprint("topic-", i)
		if _, err := browser.Kadm.CreateTopic(b.Context(), 1, 1, nil, topic); err != nil {
			b.Fatal(err)
		}
		g.Go(func() error { return browser.Kafka.ProduceSync(b.Context(), &kgo.Record{Topic: topic}).FirstErr() })
	}
	for i := range 10_000 {
		topic := fmt.Sprint("topic-", i%100)
		g.Go(func() error {
			return browser.Kadm.CommitAllOffsets(b.Context(), fmt.Sprint("group-", i),
				kadm.Offsets{topic: {0: {Topic: topic, LeaderEpoch: -1}}})
		})
	}
	if err := g.Wait(); err != nil {
		b.Fatal(err)
	}
	for _, path := range []string{"groups", "groups?sort=-lag", "groups?sort=-trend&q=99", "flow"} {
		b.Run(path, func(b *testing.B) {
			session := consoletest.New(b, bootstrap, web.Config{})
			var first, slowest time.Duration
			for b.Loop() {
				start := time.Now()
				resp, err := session.Client.Get(session.URL + "/" + path)
				if err != nil || resp.StatusCode != 200 {
					b.Fatal(resp, err)
				}
				_, _ = io.Copy(io.Discard, resp.Body)
				resp.Body.Close()
				slowest = max(slowest, time.Since(start))
				if first == 0 {
					first = slowest
				}
				b.StopTimer()
				<-time.After(200 * time.Millisecond)
				b.StartTimer()
			}
			b.ReportMetric(first.Seconds()*1000, "first-ms")
			b.ReportMetric(slowest.Seconds()*1000, "slowest-ms")
		})
	}
}
