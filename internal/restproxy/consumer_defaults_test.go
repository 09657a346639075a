package restproxy

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/wait"
)

func TestConsumerSkipsAbortedRecordsByDefault(t *testing.T) {
	t.Parallel()
	f := newConsumerFixture(t, Config{})
	producer := f.newClient(kgo.TransactionalID("x"))
	f.check(producer.BeginTransaction())
	f.check(producer.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: []byte(`"undone"`)}).FirstErr())
	f.check(clienttest.End(t.Context(), producer, kgo.TryAbort))
	f.writeOrder(`"kept"`)
	f.expect("POST /consumers/g",
		`{"name":"all","format":"json","auto.offset.reset":"earliest","isolation.level":"read_uncommitted"}`, 200, "")
	for name, first := range map[string]string{"i": "kept", "all": "undone"} {
		path := " /consumers/g/instances/" + name
		f.expect("POST"+path+"/assignments", ordersPartition, 204, "")
		f.expect("GET"+path+"/records?timeout=30000", "", 200, `[{"topic":"orders","key":null,"value":"`+first)
	}
}

func TestLastResponseIsCommittedOnlyAtTheClientsRequest(t *testing.T) {
	const (
		confirmed = 1
		all       = 2
	)
	remove := func(f *fixture) { f.expect("DELETE"+testInstance, "", 204, "") }
	expire := func(f *fixture) {
		in := f.awaitRequests(0)
		in.lastUsed = in.lastUsed.Add(-DefaultConsumerIdleTime)
		in.expiry.Reset(0)
		wait.Until(f.t, "the expiry", func() bool { return f.proxy.instances.size() == 0 })
		f.expect("GET"+testInstance+"/records", "", 404, "40403")
	}
	for name, c := range map[string]struct {
		end  func(*fixture)
		want int64
	}{
		"expiry":   {expire, confirmed},
		"shutdown": {func(f *fixture) { f.check(f.proxy.Close(context.Background())) }, confirmed},
		"rebalance": {func(f *fixture) {
			f.expect("POST /consumers/g", `{"name":"next"}`, 200, "")
			f.expect("POST /consumers/g/instances/next/subscription", `{"topics":["orders"]}`, 204, "")
			f.expect("GET /consumers/g/instances/next/assignments", "", 200, "")
		}, confirmed},
		"delete after a restart": {func(f *fixture) {
			f.expect("POST /consumers/g", `{"name":"i"}`, 409, "")
			remove(f)
		}, confirmed},
		"delete":      {remove, all},
		"unsubscribe": {func(f *fixture) { f.expect("DELETE"+testInstance+"/subscription", "", 204, "") }, all},
		"other topics": {func(f *fixture) {
			f.expect("POST"+testInstance+"/subscription", `{"topics":["other"]}`, 204, "")
		}, all},
		"expiry after a commit of the positions": {func(f *fixture) {
			f.call("POST"+testInstance+"/offsets", "")
			expire(f)
		}, all},
		"expiry after a commit of offsets": {func(f *fixture) {
			f.call("POST"+testInstance+"/offsets", ordersOffset(1))
			expire(f)
		}, all},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newConsumerFixture(t, Config{}, `"a"`, `"b"`)
			f.expect("POST"+testInstance+"/subscription", `{"topics":["orders"]}`, 204, "")
			for _, value := range []string{`"a"`, `"b"`} {
				f.expect("GET"+testInstance+"/records?timeout=30000&max_bytes=1", "", 200, value)
			}
			c.end(f)
			f.expectCommitted(c.want)
		})
	}
}
