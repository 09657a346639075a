package maintain

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/iceberg"
)

func TestFrequentCommitsLeaveFewSnapshotsAndFiles(t *testing.T) {
	scenario(t, func(f *fixture) {
		const commits = 60
		for id := range commits {
			offsets := map[string]string{"ottla.offsets": fmt.Sprint(id)}
			f.commit(iceberg.Change{
				Add:        []iceberg.DataFile{f.dataFile(id, id+1)},
				Properties: offsets,
				Summary:    offsets,
			})
			f.step()
			if n := len(f.table.Metadata.Snapshots); n > 20 {
				f.Fatalf("%d snapshots after commit %d", n, id)
			}
			if got := f.head().Summary["ottla.offsets"]; got != fmt.Sprint(id) {
				f.Fatalf("the summary after commit %d has the offset %q", id, got)
			}
			time.Sleep(50 * time.Millisecond)
		}
		f.idle(time.Minute)
		f.wantIDs(f.head(), commits)
		f.wantNoGarbage()
		if n, _ := f.head().Total(iceberg.SummaryTotalDataFiles); n >= fanIn {
			f.Errorf("%d data files", n)
		}
		if got := f.table.Metadata.Properties["ottla.offsets"]; got != fmt.Sprint(commits-1) {
			f.Errorf("the offset is %s", got)
		}

		before := f.store.Counts()
		f.idle(time.Minute)
		if after := f.store.Counts(); after != before {
			f.Errorf("an idle table causes requests: %+v, then %+v", before, after)
		}
	}, PropertyMaxSnapshots, "20")
}

func TestDeletesAreMergedAndThenApplied(t *testing.T) {
	scenario(t, func(f *fixture) {
		data := f.dataFile(0, 1000)
		f.add(data)
		var deleted []int
		for id := range fanIn {
			f.add(f.positionDeletes(data, int64(id*100)))
			deleted = append(deleted, id*100)
		}
		f.step()
		f.wantFiles(1, 1)
		f.wantIDs(f.head(), 1000, deleted...)
		if task := must(f.table.Plan(f.Context(), f.head()))[0]; task.File.Path != data.Path {
			f.Error("a busy table's file was rewritten for a few deletes")
		}
		f.idle(time.Minute)
		f.wantFiles(1, 0)
		f.wantIDs(f.head(), 1000, deleted...)
	})
}

// A writer that repeats a commit lists its files twice. Readers return their rows twice, and so it must stay.
func TestFileThatIsListedTwiceKeepsItsRows(t *testing.T) {
	for _, deletes := range []int{0, 1, fanIn} {
		scenario(t, func(f *fixture) {
			twice := f.dataFile(100, 200)
			f.add(twice)
			for row := range deletes {
				f.add(f.positionDeletes(twice, int64(row)))
			}
			f.add(twice)
			f.addEach(0, fanIn)
			want := f.read(f.head())
			f.idle(time.Minute)
			if got := f.read(f.head()); fmt.Sprint(got) != fmt.Sprint(want) {
				f.Errorf("with %d deletes, %d rows have become %d", deletes, len(want), len(got))
			}
			f.wantFiles(3, deletes)
		})
	}
}

func TestFileWithoutLiveRowsIsDropped(t *testing.T) {
	scenario(t, func(f *fixture) {
		data := f.dataFile(0, 2)
		f.add(data, f.positionDeletes(data, -1, 0, 1, 1<<60))
		f.idle(planInterval + time.Second)
		f.wantFiles(0, 0)
	})
}

func TestEqualityDeletesApplyOnlyToOlderRows(t *testing.T) {
	scenario(t, func(f *fixture) {
		f.addEach(0, fanIn)
		f.add(f.equalityDelete(1))
		f.add(f.equalityDelete(2), f.dataFile(2, 3)) // an update
		f.step()
		f.wantFiles(1, 0)
		f.wantIDs(f.head(), fanIn, 1)
	})
}

func TestEqualityDeleteOnADroppedColumnBlocksTheRewrite(t *testing.T) {
	scenario(t, func(f *fixture) {
		f.addEach(0, fanIn)
		f.add(f.equalityDelete(1))
		withoutID := iceberg.Schema{Fields: f.table.Metadata.Schema().Fields[1:]}
		f.table = must(iceberg.UpdateSchema(f.Context(), f.catalog, f.table, withoutID))
		f.idle(time.Minute)
		f.wantFiles(fanIn, 1)
	})
}

func TestAnotherWriterCommitsDuringARewrite(t *testing.T) {
	for name, c := range map[string]struct {
		act     func(f *fixture, files []iceberg.DataFile)
		end     int
		deleted []int
		merged  bool
		orphans bool // the table cannot prove that the attempt has failed
	}{
		"append": {
			act: func(f *fixture, _ []iceberg.DataFile) { f.addEach(10, 11) },
			end: 11, deleted: []int{9}, merged: true,
		},
		"equality delete": {
			act: func(f *fixture, _ []iceberg.DataFile) { f.add(f.equalityDelete(3)) },
			end: 10, deleted: []int{3, 9}, merged: true,
		},
		"position delete": {
			act: func(f *fixture, files []iceberg.DataFile) { f.add(f.positionDeletes(files[3], 0)) },
			end: 10, deleted: []int{3, 9},
		},
		"removal of a file": {
			act: func(f *fixture, files []iceberg.DataFile) {
				f.commit(iceberg.Change{Remove: []iceberg.Entry{{File: files[3]}}})
			},
			end: 10, deleted: []int{3, 9},
		},
		"rollback of a delete": {
			act: func(f *fixture, _ []iceberg.DataFile) {
				f.update(iceberg.SetRef("main", iceberg.Ref{Type: iceberg.Branch, SnapshotID: *f.head().ParentID}))
			},
			end: 10, orphans: true,
		},
		"the same rewrite": {
			act: func(f *fixture, _ []iceberg.DataFile) {
				must(New(Options{Catalog: f.catalog}).Step(f.Context(), f.table))
			},
			end: 10, deleted: []int{9}, merged: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(f *fixture) {
				files := f.addEach(0, 10)
				f.add(f.positionDeletes(files[9], 0))
				f.beforeNextCommit(func() { c.act(f, files) })
				f.step()
				if merged := f.head().Summary["operation"] == iceberg.OpReplace; merged != c.merged {
					f.Errorf("merged: %v", merged)
				}
				f.wantIDs(f.head(), c.end, c.deleted...)
				if !c.orphans {
					f.wantNoGarbage()
				}

				f.idle(2 * day)
				f.wantNoGarbage()
				f.wantIDs(f.head(), c.end, c.deleted...)
				if n, _ := f.head().Total(iceberg.SummaryTotalDataFiles); n > 2 {
					f.Errorf("%d data files remain", n)
				}
			})
		})
	}
}

func TestRewriteKeepsPartitionsAndNewColumns(t *testing.T) {
	scenario(t, func(f *fixture) {
		f.addEach(0, fanIn)
		spec := must(iceberg.ParsePartitionBy(f.table.Metadata.Schema(), []string{"region"}))
		f.update(iceberg.Update{Action: iceberg.ActionAddSpec, Spec: &spec},
			iceberg.Update{Action: iceberg.ActionSetDefaultSpec, SpecID: new(iceberg.LastAdded)})
		stale := f.table
		schema := f.table.Metadata.Schema().Clone()
		schema.Fields = append(schema.Fields, iceberg.Field{
			ID:   3,
			Name: "note",
			Type: iceberg.Type{Kind: iceberg.String},
		})
		f.table = must(iceberg.UpdateSchema(f.Context(), f.catalog, f.table, schema))
		for id := range 2 * fanIn {
			region := []any{"eu", nil}[id%2]
			f.add(f.write(schema, iceberg.Partition{region}, []any{int64(100 + id), region, "new"}))
		}
		before := fmt.Sprint(f.read(f.head()))
		f.table = stale
		f.step()
		f.wantFiles(3, 0)
		if after := fmt.Sprint(f.read(f.head())); after != before {
			f.Errorf("before: %s\nafter:  %s", before, after)
		}
	}, PropertyMaxSnapshots, "20")
}

func TestRewriteWithUnknownOutcomeKeepsItsFiles(t *testing.T) {
	scenario(t, func(f *fixture) {
		f.addEach(0, fanIn)
		var late func() error
		f.catalog.Intercept = func(commit func() error) error {
			late = commit
			return iceberg.ErrCommitUnknown
		}
		if err := f.tryStep(); !errors.Is(err, iceberg.ErrCommitUnknown) || late() != nil {
			f.Fatal(err)
		}
		f.catalog.Intercept = nil
		f.idle(time.Minute)
		f.wantFiles(1, 0)
		f.wantIDs(f.head(), fanIn)
	})
}

func TestRewriteThatSucceedsDespiteAConflictKeepsItsFiles(t *testing.T) {
	scenario(t, func(f *fixture) {
		f.addEach(0, fanIn)
		// The first attempt takes effect only after the maintainer has seen a conflict and loaded the table.
		var first func() error
		f.catalog.Intercept = func(commit func() error) error {
			if first == nil {
				first = commit
				return iceberg.ErrConflict
			}
			first()
			return commit()
		}
		f.step()
		f.wantFiles(1, 0)
		f.wantIDs(f.head(), fanIn)
	})
}

func TestUnreadableFileDoesNotStopTheOthers(t *testing.T) {
	scenario(t, func(f *fixture) {
		f.addEach(0, fanIn)
		miscounted := f.dataFile(fanIn, fanIn+2)
		miscounted.RecordCount = 1
		f.add(miscounted)
		if err := f.tryStep(); err == nil || !strings.Contains(err.Error(), miscounted.Path) {
			f.Fatalf("got %v", err)
		}
		if f.tryStep() != nil || f.maintainer.Err() == nil {
			f.Error("the failure is repeated at once, or is not in the status")
		}
		f.idle(time.Minute)
		f.wantFiles(2, 0)
		f.wantIDs(f.head(), fanIn+2)
		f.wantNoGarbage()
	})
}

func TestLargeRewriteGoesThroughATemporaryFile(t *testing.T) {
	scenario(t, func(f *fixture) {
		random := rand.NewChaCha8([32]byte{})
		for id := range fanIn {
			text := make([]byte, spoolMemoryBytes/fanIn+1000)
			random.Read(text)
			f.add(f.write(f.table.Metadata.Schema(), nil, []any{int64(id), string(text)}))
		}
		before := f.read(f.head())
		f.step()
		f.wantFiles(1, 0)
		for i, row := range f.read(f.head()) {
			if row[1] != before[i][1] {
				f.Errorf("row %d has changed", i)
			}
		}
	})
}

func TestMaintenanceCanBeTurnedOff(t *testing.T) {
	scenario(t, func(f *fixture) {
		f.addEach(0, fanIn)
		before := f.table
		f.idle(30 * 24 * time.Hour)
		if f.table != before {
			f.Error("the table has changed")
		}
	}, PropertyEnabled, "false")
}

func TestRowCountFollowsAppliedEqualityDeletes(t *testing.T) {
	scenario(t, func(f *fixture) {
		f.addEach(0, fanIn)
		f.add(f.equalityDelete(1))
		f.commit(iceberg.Change{
			Add:     []iceberg.DataFile{f.dataFile(fanIn, fanIn+1)},
			Summary: map[string]string{iceberg.SummaryRows: strconv.Itoa(fanIn + 1)},
		})
		f.step()
		stored, _ := f.head().Total(iceberg.SummaryRows)
		if rows, known := f.head().Rows(); !known || rows != fanIn || stored != fanIn {
			f.Errorf("got %d rows (known: %t) and %d in the summary, want %d", rows, known, stored, fanIn)
		}
	})
}

func TestRowCountIsNotGuessedFromPositionDeletes(t *testing.T) {
	scenario(t, func(f *fixture) {
		file := f.dataFile(0, 3)
		f.add(file)
		f.add(f.positionDeletes(file, 0), f.positionDeletes(file, 0))
		if rows, known := f.head().Rows(); known && rows != 2 {
			f.Errorf("got %d rows, want 2", rows)
		}
	})
}
