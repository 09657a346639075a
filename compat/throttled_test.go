package compat_test

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
)

// Clients that exceed their quotas report throttling in their metrics (Java) and events
// (librdkafka). Clients within their quotas report none.
func TestClientsKnowThatTheyAreThrottled(t *testing.T) {
	fullOnly(t)
	b := newBroker(t)
	cl := newClient(t, b.Addr)
	defer cl.Close()
	adm := kadm.NewClient(cl)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	slow := "slow"
	rates := []kadm.AlterClientQuotaOp{
		{Key: "producer_byte_rate", Value: 20000}, {Key: "consumer_byte_rate", Value: 20000},
	}
	done, err := adm.AlterClientQuotas(ctx, []kadm.AlterClientQuotaEntry{
		{Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: &slow}}, Ops: rates},
	})
	if err != nil || done[0].Err != nil {
		t.Fatal(done, err)
	}
	for name, c := range map[string]clientDriver{
		"java":       newestJava().class(t, "Throttled"),
		"librdkafka": pythonScript("throttled.py", "confluent"),
	} {
		for client, want := range map[string]string{
			slow:   "produce: throttled\nfetch: throttled\n",
			"free": "produce: not throttled\nfetch: not throttled\n",
		} {
			topic := name + "-" + client
			b.createTopic(t, topic, 1)
			if d := difference(c.run(t, b.Addr, topic, client, "25"), want); d != "" {
				t.Errorf("%s, client id %s: %s", name, client, d)
			}
		}
	}
}
