package fetch_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/memcluster"
)

func TestOutcomesAfterAnOpenTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 1, nil)
		c.CreateTopic("t", 1, nil)
		ctx := c.Context()
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		write := func(producer *kgo.Client) {
			check(producer.BeginTransaction())
			check(producer.ProduceSync(ctx, &kgo.Record{Topic: "t"}).FirstErr())
		}
		write(c.Client(kgo.TransactionalID("open")))
		busy := c.Client(kgo.TransactionalID("busy"))
		for _, commits := range []kgo.TransactionEndTry{true, true, false, false, true} {
			write(busy)
			check(clienttest.End(ctx, busy, commits))
		}
		write(busy)

		topic := fetch.NewTopic(fetch.Via(c.Client()), "t")
		all := fetch.Range{From: fetch.At(0), To: 12}
		var committed []int64
		open, err := fetch.ReadPastOpen(ctx, topic, 0, all, fetch.Config{}, func(r *kgo.Record) error {
			committed = append(committed, r.Offset)
			return nil
		})
		if want := []int64{1, 3, 9}; err != nil || open != 2 || !slices.Equal(committed, want) {
			t.Errorf("read %v, with %d open and the error %v; want %v, with 2 open", committed, open, err, want)
		}

		// The console reads backward.
		var records []*kgo.Record
		check(fetch.ReadRange(ctx, topic, 0, all, fetch.Config{Isolation: fetch.ReadUncommitted},
			func(r *kgo.Record) error {
				records = append(records, r)
				return nil
			}))
		outcomes := topic.NewOutcomes(0)
		var got []fetch.Kind
		for _, r := range slices.Backward(records) {
			check(outcomes.Cover(ctx, r.Offset, r.Offset+1))
			got = append(got, outcomes.KindOf(r))
		}
		want := []fetch.Kind{
			fetch.Undecided, fetch.Committed, fetch.Aborted, fetch.Aborted, fetch.Committed, fetch.Committed,
			fetch.Undecided,
		}
		if !slices.Equal(got, want) {
			t.Errorf("the kinds are %v, want %v", got, want)
		}
	})
}
