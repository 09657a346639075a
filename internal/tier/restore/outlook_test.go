package restore_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/tier/restore"
)

func TestPlanNamesRestoredRecordsThatExpireAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const reports = "_ottla_sql_status" // of the SQL runners
		old := tiertest.Start(t, 1, nil)
		for topic, configs := range map[string]tiertest.Props{
			"orders": nil,
			"kept":   {"retention.bytes": "-1"},
			reports:  {"retention.ms": "600000"},
		} {
			old.CreateTopic(topic, 3, configs)
			old.Produce(topic, 0, 0, 1)
			old.Produce(topic, 1, 0, 1100)
		}
		backUp(old)

		c := replace(old, 1, tiertest.Props{"log.retention.bytes": "2000", "log.segment.bytes": "1048576"})
		req := request(c, c.Nodes[0])
		got := must(restore.NewPlan(c.Context(), req)).Expiries()
		if len(got) != 1 || got[0].Topic != "orders" || !slices.Equal(got[0].Partitions, []int32{1}) {
			t.Fatalf("the plan expects these to expire: %+v, want partition 1 of orders", got)
		}
		req.NoExpiry = true
		plan := must(restore.NewPlan(c.Context(), req))
		if plan.TopicConfig("orders").RetentionMs >= 0 {
			t.Error("without expiry, orders still has a retention")
		}
		if plan.TopicConfig(reports).RetentionMs < 0 {
			t.Error("the reports of the SQL runners would grow for ever")
		}
	})
}

func TestPlanNamesTheConnectors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := tiertest.Start(t, 1, nil)
		old.CreateTopic("any-name", 1, tiertest.Props{"cleanup.policy": "compact"})
		check(t, old.Client(kgo.DefaultProduceTopic("any-name")).ProduceSync(old.Context(),
			kgo.KeyStringRecord("connector-search", `{"properties":{"connector.class":"Search","topics":"a"}}`),
			kgo.KeyStringRecord("connector-copy", `{"properties":{"connector.class":"MirrorSource","topics":"a"}}`),
			kgo.KeyStringRecord("connector-gone", `{"properties":{"connector.class":"Search","topics":"a"}}`),
			kgo.KeySliceRecord([]byte("connector-gone"), nil),
			kgo.KeyStringRecord("connector-usb", `{"pins":24}`),
		).FirstErr())
		backUp(old)

		c := replace(old, 1, nil)
		got := must(must(restore.NewPlan(c.Context(), request(c, c.Nodes[0]))).Connectors(c.Context()))
		want := []restore.Connector{
			{Name: "copy", Class: "MirrorSource"},
			{Name: "search", Class: "Search", Sink: true},
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}
