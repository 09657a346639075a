package mysql

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect/mysql/internal/ddl"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

const testHistory = "history"

func historyAt(t *testing.T, bootstrap string) *history {
	return &history{
		topic:   testHistory,
		client:  testbed.Client(t, bootstrap),
		reading: []kgo.Opt{kgo.SeedBrokers(bootstrap)},
	}
}

// historyStatement returns a record with a key, so that a test can also put it into a compacted topic.
func historyStatement(sql string) *kgo.Record {
	at := offset{file: "binlog.000001", pos: 4, snapshot: strings.HasPrefix(sql, "SET ")}
	value := must(json.Marshal(newHistoryRecord("p", at, ddl.Change{SQL: sql})))
	return &kgo.Record{Topic: testHistory, Key: []byte(sql), Value: value}
}

func expectHistory(t *testing.T, h *history, applied int, hole string) {
	t.Helper()
	r := restorer{catalog: ddl.NewCatalog(0, "utf8mb4"), server: "p", at: offset{file: "binlog.000002", pos: 4}}
	got, err := h.read(t.Context(), &r)
	if err != nil || r.applied != applied || !strings.Contains(got, hole) || (got == "") != (hole == "") {
		t.Fatalf("got %d records and the hole %q, want %d and %q: %v", r.applied, got, applied, hole, err)
	}
}

func TestTransactionMarkersAreNoHoleInTheHistory(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	testbed.Produce(t, bootstrap, historyStatement("CREATE DATABASE a"))
	testbed.Transact(t, bootstrap, kgo.TryCommit, historyStatement("CREATE DATABASE b"))
	testbed.Transact(t, bootstrap, kgo.TryCommit, historyStatement("CREATE DATABASE c"))
	h := historyAt(t, bootstrap)
	expectHistory(t, h, 3, "")
	must(kadm.NewClient(h.client).
		DeleteRecords(t.Context(), kadm.Offsets{testHistory: {0: {Topic: testHistory, At: 1}}}))
	expectHistory(t, h, 2, "have been deleted")
}

func TestStoredFiltersOfVersion1(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	const key = `ottla-filters {"databases":"a","excluded_databases":"b","tables":"c","excluded_tables":"d"}`
	testbed.Produce(t, bootstrap, &kgo.Record{Topic: testHistory, Key: []byte(key)})
	r := restorer{catalog: ddl.NewCatalog(0, "utf8mb4"), server: "p"}
	must(historyAt(t, bootstrap).read(t.Context(), &r))
	if want := (storedFilters{"a", "b", "c", "d", ""}); r.filters != want {
		t.Errorf("got the filters %+v, want %+v", r.filters, want)
	}
}

func TestAGapInTheHistoryIsAHoleUntilTheNextSnapshot(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t, ottlatest.Property("log.cleaner.backoff.ms", "20")).Bootstrap()[0]
	testbed.EndInGap(t, bootstrap, historyStatement("SET a=1"))
	h := historyAt(t, bootstrap)
	expectHistory(t, h, 1, "has lost records before offset 2")
	testbed.Produce(t, bootstrap, historyStatement("CREATE DATABASE a"))
	expectHistory(t, h, 2, "has lost records before offset 2")
	testbed.Produce(t, bootstrap, historyStatement("SET a=2"))
	expectHistory(t, h, 3, "")
}

// fetchHook calls a function when the client sends a Fetch request, for which it knows the topic's ID.
type fetchHook struct{ fetched func() }

func (h fetchHook) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.Fetch.Int16() {
		h.fetched()
	}
}

func TestALossStopsTheTaskAndLeavesAHole(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	h := historyAt(t, bootstrap)
	must(h.prepare(t.Context()))
	must(0, h.produce(t.Context(), historyStatement("SET a=1")))
	following := make(chan struct{})
	h.reading = append(h.reading, kgo.WithHooks(fetchHook{sync.OnceFunc(func() { close(following) })}))
	ctx, cancel := context.WithTimeout(t.Context(), testbed.Timeout)
	defer cancel()
	err := h.guard(ctx, func(ctx context.Context) error {
		<-following
		testbed.Recreate(t, bootstrap, testHistory, "delete")
		testbed.Produce(t, bootstrap, historyStatement("CREATE DATABASE a"))
		<-ctx.Done()
		return ctx.Err()
	})
	if !strings.Contains(fmt.Sprint(err), "the schema history is incomplete: topic history was truncated or deleted") {
		t.Fatalf("got %v", err)
	}
	expectHistory(t, h, 1, "has lost records before offset")
}
