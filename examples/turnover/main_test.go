package main

import (
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/ottlatest"
)

func TestRunToTheEnd(t *testing.T) {
	suite.Slow(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	seed := ottlatest.NewCluster(t).Bootstrap()[0]
	client, err := kgo.NewClient(kgo.SeedBrokers(seed), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	must(err)
	defer client.Close()
	created, err := kadm.NewClient(client).
		CreateTopics(t.Context(), 2, 1, nil, "products", "orders", "turnover", rejectedOrders)
	must(errors.Join(err, created.Error()))
	must(client.ProduceSync(t.Context(),
		&kgo.Record{Topic: "products", Key: []byte("tea"), Value: []byte(`{"category": "drinks", "price": 4}`)},
		&kgo.Record{
			Topic:     "orders",
			Value:     []byte(`{"product": "tea", "quantity": 3}`),
			Timestamp: time.Date(2020, 1, 1, 0, 0, 7, 0, time.UTC),
		},
	).FirstErr())

	must(run(t.Context(), []string{"-b", seed, "-http", "127.0.0.1:0", "-state", t.TempDir(), "-to-end"}, io.Discard))
	client.AddConsumeTopics("turnover")
	fetches := client.PollFetches(t.Context())
	must(fetches.Err())
	r := fetches.Records()[0]
	if string(r.Key) != "drinks" || string(r.Value) != `{"minute":"2020-01-01T00:00:00Z","amount":12}` {
		t.Errorf("got %s %s", r.Key, r.Value)
	}

	var out strings.Builder
	must(run(t.Context(), []string{"-b", seed, "-reset"}, &out))
	if !strings.Contains(out.String(), "deleted turnover-totals-changelog") {
		t.Errorf("reset printed %q", out.String())
	}
}
