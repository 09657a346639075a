package runner

import (
	"fmt"
	"log/slog"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql/catalog"
)

func TestATombstoneDropsAQueryWhileALossIsNotAccepted(t *testing.T) {
	r := &Runner{
		cfg:     Config{Log: slog.New(slog.DiscardHandler)},
		state:   &stateDir{parent: t.TempDir()},
		queries: map[string]*query{},
	}
	dropped := newQuery(t.Context(), r, catalog.Entry{Kind: catalog.View, Name: "dropped", ID: "b"})
	lost := newQuery(t.Context(), r, catalog.Entry{Kind: catalog.View, Name: "lost", ID: "b"})
	r.queries[dropped.Key()] = dropped
	r.queries[lost.Key()] = lost

	var c catalog.Catalog
	const dropping = `{"version":1,"kind":"view","name":%q,"id":"b","dropping":true}`
	for _, record := range []*kgo.Record{
		{Key: []byte("lost/a")}, // of an earlier view with that name
		{Key: []byte(dropped.Key()), Value: fmt.Appendf(nil, dropping, dropped.Name)},
		{Key: []byte(dropped.Key())},
	} {
		if err := c.Apply(record); err != nil {
			t.Fatal(err)
		}
	}
	r.apply(t.Context(), revisionOf(&c, true), new(sync.WaitGroup))
	if dropped.ctx.Err() == nil {
		t.Error("the dropped view still runs")
	}
	if lost.ctx.Err() != nil {
		t.Error("the lost view has stopped")
	}
}
