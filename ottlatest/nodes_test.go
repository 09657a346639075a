package ottlatest_test

import (
	"context"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/ottlatest"
)

func TestRecordsSurviveStopsAndRestarts(t *testing.T) {
	for name, nodes := range map[string]int{"one node": 1, "three nodes": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			c := ottlatest.NewCluster(t, ottlatest.Nodes(nodes))
			addrs := c.Bootstrap()
			client, err := kgo.NewClient(
				kgo.SeedBrokers(addrs...),
				kgo.DefaultProduceTopic("t"),
				kgo.ConsumeTopics("t"),
				kgo.MetadataMinAge(20*time.Millisecond),
			)
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			if created, err := kadm.NewClient(client).CreateTopic(ctx, 1, -1, nil, "t"); err != nil ||
				int(created.ReplicationFactor) != nodes || len(addrs) != nodes {
				t.Fatalf("%+v, %v; addresses %v", created, err, addrs)
			}
			var want, got []string
			produce := func(value string) {
				if err := client.ProduceSync(ctx, kgo.StringRecord(value)).FirstErr(); err != nil {
					t.Fatalf("%s: %v", value, err)
				}
				want = append(want, value)
			}
			produce("before")
			c.Stop(1)
			if conn, err := net.Dial("tcp", addrs[0]); err == nil {
				conn.Close()
				t.Error("a stopped node accepts connections")
			}
			if nodes > 1 {
				produce("without node 1")
			}
			c.Start(1)
			c.Restart(nodes)
			produce("after")
			if nodes > 1 && suite.Full() { // slow: it waits for an election
				c.Restart(1, 2, 3)
			}
			for len(got) < len(want) && ctx.Err() == nil {
				client.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
			}
			if !slices.Equal(got, want) || !slices.Equal(c.Bootstrap(), addrs) {
				t.Errorf("got %q at %v, want %q at %v", got, c.Bootstrap(), want, addrs)
			}
		})
	}
}
