package formats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/data/changetopic"
	"ottla.dev/ottla/internal/sql/catalog"
)

// This file checks, before an application starts, that the records of a topic are those of its table.

func (t *rowTable) check(ctx context.Context, client *kgo.Client, group string) error {
	if err := t.checkEmptied(ctx, client); err != nil || t.partial {
		return err
	}
	const accept = "pass formats.Partial() to formats.Rows"
	r := changetopic.Reader{Client: client, Timeout: requestTimeout, Accept: accept, Group: group, Registry: t.registry}
	err := r.Check(ctx, t.table.Topic)
	if errors.Is(err, changetopic.ErrNoValues) {
		return fmt.Errorf("topic %s may lack rows of its table: %w; to accept that, %s", t.table.Topic, err, accept)
	}
	return err
}

// checkEmptied fails if the topic still has the records of a SQL table that has been emptied. TRUNCATE writes no record,
// and only notes offsets in SQL's catalog.
func (t *rowTable) checkEmptied(ctx context.Context, client *kgo.Client) error {
	c, err := readCatalog(ctx, client)
	if errors.Is(err, kerr.UnknownTopicOrPartition) || errclass.Denied(err) {
		return nil
	} else if err != nil {
		return fmt.Errorf("cannot read the catalog of SQL: %w", err)
	}
	name := t.table.Topic
	for _, table := range c.Tables() {
		if table.Topic != name || table.Start == nil {
			continue
		}
		topic := fetch.NewTopic(fetch.Via(client), name)
		starts, err := kadm.NewClient(client).ListStartOffsets(ctx, name)
		if err := cmp.Or(err, starts.Error(), topic.Refresh(ctx)); err != nil {
			return err
		}
		emptied := table.Start.In(topic.Metadata().ID)
		for _, partition := range slices.Sorted(maps.Keys(emptied)) {
			if starts[name][partition].Offset < emptied[partition] {
				return fmt.Errorf("the SQL table %s has been emptied, but its topic still has the former rows, before "+
					"offset %d of partition %d; delete them with `ottla topic delete-records`, and reset the application",
					table.Name, emptied[partition], partition)
			}
		}
	}
	return nil
}

func readCatalog(ctx context.Context, client *kgo.Client) (*catalog.Catalog, error) {
	admin := kadm.NewClient(client)
	starts, err := admin.ListStartOffsets(ctx, catalog.Topic)
	if err := cmp.Or(err, starts.Error()); err != nil {
		return nil, err
	}
	ends, err := admin.ListCommittedOffsets(ctx, catalog.Topic)
	if err := cmp.Or(err, ends.Error()); err != nil {
		return nil, err
	}
	c := new(catalog.Catalog)
	topic := fetch.NewTopic(fetch.Via(client), catalog.Topic)
	bounds := fetch.Range{From: fetch.At(starts[catalog.Topic][0].Offset), To: ends[catalog.Topic][0].Offset}
	return c, fetch.ReadRange(ctx, topic, 0, bounds, fetch.Config{Timeout: requestTimeout}, func(r *kgo.Record) error {
		_ = c.Apply(r) // the runners report an invalid entry
		return nil
	})
}
