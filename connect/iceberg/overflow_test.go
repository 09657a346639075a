package iceberg

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
)

// A numberedCatalog lists db.t0, db.t1 and so on, and db.tcrash.
type numberedCatalog struct{ listingCatalog }

func (numberedCatalog) ListTables(_ context.Context, namespace []string) ([]iceberg.Identifier, error) {
	names := []iceberg.Identifier{{Namespace: namespace, Name: "tcrash"}}
	for i := range maxReceipts + 1 {
		names = append(names, iceberg.Identifier{Namespace: namespace, Name: fmt.Sprint("t", i)})
	}
	return names, nil
}

func TestADropIsNoticedAmongMoreTablesThanReceipts(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	at := connect.Resumption{TopicPartition: partitionOfIn(0), Offset: -1}
	restart := func() *testSink {
		s := r.open(tablesProperty+"=", dynamicProperty+"=true", routeFieldProperty+"=to")
		s.catalog = numberedCatalog{listingCatalog{s.catalog}}
		must(t, s.Resume(t.Context(), at))
		return s
	}
	record := func(offset int64, table any) *connect.SinkRecord {
		return jsonRecords(t, offset, fmt.Sprintf(`{"to":"db.t%v"}`, table))[0]
	}
	// Two tasks fill the metadata, and a third crashes before it commits its offset.
	for _, end := range []int64{200, maxReceipts + 1} {
		s := restart()
		for at.Offset = max(at.Offset, 0); at.Offset < end; at.Offset++ {
			must(t, s.send(record(at.Offset, at.Offset)))
		}
		s.write()
		at.Metadata = s.OffsetMetadata(at.TopicPartition)
	}
	restart().write(record(at.Offset, "crash"))
	warningsAfter := func(table any) string {
		s := restart()
		must(t, s.send(record(at.Offset, table)))
		return fmt.Sprint(s.progress().Warnings)
	}
	drop := func(name string) { must(t, r.catalog.DropTable(t.Context(), r.load(name).Identifier)) }

	// Thousands of tables would fill the filter, so that it matches every new name.
	exact := at.Metadata
	full, _ := parseOffsetMetadata(exact, at.Offset)
	for i := range full.overflow.Filter {
		full.overflow.Filter[i] = 0xff
	}
	at.Metadata = full.format()
	if got := warningsAfter("new") + warningsAfter(3); got != "[][]" {
		t.Errorf("without a drop: %s", got)
	}
	at.Metadata = exact

	running := restart()
	must(t, running.loadAllOffsets(t.Context()))
	drop("db.t0")
	wantError(t, running.send(record(at.Offset, 0)), "was dropped")
	wantError(t, restart().send(record(at.Offset, 0)), "was dropped")

	drop("db.t1")
	if got := warningsAfter(1); !strings.Contains(got, "may replace") {
		t.Errorf("after two drops: %s", got)
	}
	if got := warningsAfter("newer") + warningsAfter(2); got != "[][]" {
		t.Errorf("other tables after two drops: %s", got)
	}
}
