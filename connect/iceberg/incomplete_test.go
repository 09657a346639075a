package iceberg

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/test/wait"
)

func (w *workerRig) resumeConnector() { w.Do("PUT", "/connectors/lake/resume", nil, nil) }

func (w *workerRig) deleteRecords(partition int32, before int64) {
	var offsets kadm.Offsets
	offsets.AddOffset("in", partition, before, -1)
	_, err := w.admin.DeleteRecords(w.tb.Context(), offsets)
	must(w.tb, err)
}

// awaitLastingFailure waits until the task has also failed after a restart.
func (w *workerRig) awaitLastingFailure(cause string) {
	w.tb.Helper()
	wait.For(w.tb, "the task fails twice", func() error {
		tasks := w.Status("lake").Tasks
		if len(tasks) != 1 || tasks[0].Details.Failures < 2 || !strings.Contains(tasks[0].Details.LastError, cause) {
			return fmt.Errorf("status: %+v", tasks)
		}
		return nil
	})
}

// awaitIncomplete waits until a task that has not seen the cause itself would warn of it.
func (w *workerRig) awaitIncomplete(cause string) {
	w.tb.Helper()
	wait.For(w.tb, "the table is marked as incomplete", func() error {
		if warnings := fmt.Sprint(w.openAs("lake").progress().Warnings); !strings.Contains(warnings, cause) {
			return fmt.Errorf("warnings: %s", warnings)
		}
		return nil
	})
}

func TestWorkerDoesNotContinueADroppedTable(t *testing.T) {
	t.Parallel()
	for name, routing := range map[string][]string{
		"static":  nil,
		"dynamic": {tablesProperty + "=", dynamicProperty + "=true", routeFieldProperty + "=to"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := startWorker(t)
			properties := connectorProperties(append(routing, intervalProperty+"=0")...)
			w.produce(`{"to":"db.t","n":0}`)
			w.Put("lake", properties)
			w.awaitProgress(0, 1)
			must(t, w.catalog.DropTable(t.Context(), w.load("db.t").Identifier))
			w.produce(`{"to":"db.t","n":1}`)
			w.awaitLastingFailure("was dropped")
			if _, err := w.tryLoad(); !isMissing(err) {
				t.Errorf("the table was created again: %v", err)
			}
			w.restartFromTheBeginning()
			w.awaitRows("[db.t 0]", "[db.t 1]")

			// The new table is not empty, and the topic no longer has the lost records.
			w.stopConnector()
			must(t, w.catalog.DropTable(t.Context(), w.load("db.t").Identifier))
			w.openAs("engine").write(jsonRecords(t, 0, `{"to":"","n":9}`)...)
			w.deleteRecords(0, 2)
			w.produce(`{"to":"db.t","n":2}`)
			properties[lostRecordsProperty] = "continue"
			w.Do("PUT", "/connectors/lake/config", properties, nil)
			w.resumeConnector()
			w.awaitRows("[ 9]", "[db.t 2]")
			w.awaitIncomplete("was dropped")
		})
	}
}

func TestWorkerMarksATableWithAGap(t *testing.T) {
	t.Parallel()
	for cause, makeGap := range map[string]func(*workerRig){
		"offsets 1 to 1 of in-0 were deleted": func(w *workerRig) {
			w.produce(`{"n":1}`, `{"n":2}`)
			w.deleteRecords(0, 2)
		},
		"offsets 1 to 2 of in-0 were deleted": func(w *workerRig) { // no record follows
			w.produce(`{"n":1}`, `{"n":2}`)
			w.deleteRecords(0, 3)
		},
		"was set to 2": func(w *workerRig) {
			w.produce(`{"n":1}`, `{"n":2}`)
			var offsets kadm.Offsets
			offsets.AddOffset("in", 0, 2, -1)
			wait.For(w.tb, "the offset is set", func() error {
				return w.admin.CommitAllOffsets(w.tb.Context(), "connect-lake", offsets)
			})
		},
		"skipped in-0 at offset 1": func(w *workerRig) { w.produce(`{"n":"text"}`) },
		"skipped in-0 at offset 2": func(w *workerRig) { w.produce(`{"n":1}`, `not JSON`) },
	} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			w := startWorker(t)
			w.produce(`{"n":0}`)
			w.Put("lake", connectorProperties(intervalProperty+"=0", "errors.tolerance=all"))
			w.awaitRows("[0]")
			w.stopConnector()
			makeGap(w)
			w.resumeConnector()
			w.awaitIncomplete(cause)
		})
	}
}

func TestWorkerNoticesDeletedRecordsOfAPartitionThatWasEmpty(t *testing.T) {
	t.Parallel()
	w := startWorker(t)
	_, err := w.admin.UpdatePartitions(t.Context(), 2, "in")
	must(t, err)
	produce := w.producer()
	produce(0, 1, "a", `{"n":0}`)
	produce(0, 2, "a", `{"n":1}`)
	w.deleteRecords(0, 1) // before the connector exists, so it is no gap
	w.Put("lake", connectorProperties(intervalProperty+"=0"))
	w.awaitRows("[1]")
	wait.For(t, "the empty partition has an offset", func() error {
		offsets, err := w.admin.FetchOffsets(t.Context(), "connect-lake")
		if p, found := offsets.Lookup("in", 1); !found || p.At < 0 {
			return fmt.Errorf("it has none: %v", err)
		}
		return nil
	})
	w.stopConnector()
	produce(1, 3, "b", `{"n":2}`)
	w.deleteRecords(1, 1)
	w.resumeConnector()
	w.awaitIncomplete("offsets 0 to 0 of in-1 were deleted")
}

func TestRowCountAfterAnotherEnginesDeletes(t *testing.T) {
	r := newRig(t)
	f := newFeed(t)
	s := r.openUpserts()
	s.write(f.json(`1 => {"v":1}`, `2 => {"v":1}`)...)
	s.write(f.json(`3 => {"v":1}`)...)

	// A copy of the last data file serves as an equality delete of its key.
	loaded := r.load("db.t")
	for _, row := range r.liveRows("db.t") {
		if file := row.file.File; file.RecordCount == 1 {
			content, err := loaded.IO.ReadFile(t.Context(), file.Path)
			must(t, err)
			file.Content = iceberg.EqualityDeletes
			file.EqualityIDs = []int{1}
			change := iceberg.Change{Add: []iceberg.DataFile{r.storeLike(loaded, file, content, row.file)}}
			_, err = iceberg.Commit(t.Context(), r.catalog, loaded, change)
			must(t, err)
		}
	}
	s.write(f.json(`4 => {"v":1}`)...)
	if rows, reported := s.progress().Gauges["table_rows"]; reported && rows != 3 {
		t.Errorf("got %v rows, want 3 or no gauge", rows)
	}
}

func TestReceiptsKeepTheirFormat(t *testing.T) {
	const stored = "iceberg1:AAAAAQAAAAIAAAAD"
	l, ok := parseOffsetMetadata(stored, 5)
	if !ok || fmt.Sprint(l.receipts) != "[{1 2 3}]" || l.format() != stored {
		t.Errorf("got %v", l.receipts)
	}
	if _, ok := parseOffsetMetadata(new(offsetMetadata).format(), 0); !ok || shortHash("abc") != 0xba7816bf {
		t.Error("no receipts, or the hash, have another format")
	}
	for name := range uint32(1000) {
		l.put(receipt{Name: name, UUID: 1})
		if n := len(l.format()); n > 4096 {
			t.Fatalf("brokers would reject %d bytes", n)
		}
	}
	text := l.format()
	if !strings.HasPrefix(text, "iceberg2:AAAAAAAAAAUAAAAB") || shortHash(text) != 0x7a75811b {
		t.Errorf("the overflow has another format: %#x, %.40s", shortHash(text), text)
	}
	if parsed, ok := parseOffsetMetadata(text, 9); !ok || parsed.format() != text {
		t.Error("the overflow changes when it is read")
	}
}
