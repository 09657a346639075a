package iceberg

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
)

// A trimmedTask is a worker whose topic has lost all earlier records to retention.
type trimmedTask struct{ connect.SinkTask }

func (trimmedTask) Reread(
	_ context.Context, _ connect.TopicPartition, _, to int64, _ func(*connect.SinkRecord) error,
) (int64, error) {
	return to, nil
}

func TestRestartOfATableWithoutTimelinesAcceptsALateChange(t *testing.T) {
	r := newRig(t)
	table := newRoutedTable(t)
	late := table.record("c", int32(1), "x")
	late.Partition = 1
	table.clock++
	s := r.openUpserts()
	s.write(table.event("c", int32(2), "x"))
	u := s.tables["db.t"].mode.(*upserter)
	released := strings.Replace(u.stateText(), `"timelines"`, `"ignored"`, 1)
	must(t, u.table.setProperties(t.Context(), map[string]string{u.stateProperty(): released}))

	s = r.openUpserts()
	s.task = trimmedTask{s.worker}
	s.write(table.next(late))
	r.wantLive("db.t", "[1 x]", "[2 x]")
}

func TestRestartFromEarlierOffsetsLeavesAnIntactTableAlone(t *testing.T) {
	r := newRig(t)
	table := newRoutedTable(t)
	first := table.event("c", int32(1), "db.eu")
	table.clock++
	other := table.record("c", int32(2), "db.eu")
	other.Partition = 1
	r.openRouted(false).write(first, table.next(other), table.event("c", int32(3), "db.us"))

	s := r.openRouted(false)
	s.task = trimmedTask{s.worker}
	s.write(first)
	r.wantLive("db.eu", "[1 db.eu]", "[2 db.eu]")
}

func TestRestartKeepsTheOldValuesForTheOtherTables(t *testing.T) {
	r := newRig(t)
	table := newRoutedTable(t)
	s := r.openRouted(false)
	s.write(table.event("c", int32(1), "db.eu"), table.event("c", int32(2), "db.us"))
	table.add(connect.Field{Name: "n", Schema: &connect.Schema{Type: connect.TypeInt32, Default: int32(5)}})
	s.write(table.event("c", int32(3), "db.eu", int32(7)))

	r.openRouted(false).write(table.event("c", int32(4), "db.us", int32(8)))
	r.wantLive("db.us", "[2 db.us 5]", "[4 db.us 8]")
}

func TestRestartDoesNotBringBackARowThatLeftAllTables(t *testing.T) {
	r := newRig(t)
	table := newRoutedTable(t)
	routing := []string{routeFieldProperty + "=after.to", "iceberg.table.db.t.route-regex=open"}
	log := []*connect.SinkRecord{table.event("c", int32(1), "open"), table.event("c", int32(2), "open")}
	table.clock++
	late := table.record("u", int32(1), "open")
	late.Partition = 1
	table.clock++
	log = append(log, table.event("u", int32(1), "closed"))
	r.openUpserts(routing...).write(log...)

	s := r.openUpserts(routing...)
	s.task = &rereadingTask{SinkTask: s.worker, log: log}
	s.write(table.next(late))
	r.wantLive("db.t", "[2 open]")
}

func TestRestartKeepsALossFromBeforeTheTableExisted(t *testing.T) {
	r := newRig(t)
	at := connect.Resumption{TopicPartition: partitionOfIn(0), Offset: 0, Metadata: receiptsPrefix}
	s := r.open()
	must(t, s.Resume(t.Context(), at))
	s.Skipped(connect.Origin{TopicPartition: at.TopicPartition})
	at.Offset = 1
	at.Metadata = s.OffsetMetadata(at.TopicPartition)

	s = r.open()
	must(t, s.Resume(t.Context(), at))
	s.write(jsonRecords(t, 1, `{"n":1}`)...)
	if warnings := fmt.Sprint(r.open().progress().Warnings); !strings.Contains(warnings, iceberg.IncompletePhrase) {
		t.Errorf("warnings: %s", warnings)
	}
}

// A forbiddingCatalog does not let the connector list its namespaces.
type forbiddingCatalog struct{ listingCatalog }

func (forbiddingCatalog) ListNamespaces(context.Context, []string) ([][]string, error) {
	return nil, errors.New("access denied")
}

func TestRestartOfAppendsNeedsNoRightToListTheCatalog(t *testing.T) {
	s := newRig(t).open(tablesProperty+"=", dynamicProperty+"=true", routeFieldProperty+"=to")
	s.catalog = forbiddingCatalog{listingCatalog{s.catalog}}
	must(t, s.Resume(t.Context(), connect.Resumption{TopicPartition: partitionOfIn(0), LogStart: 5, Offset: -1}))
}
