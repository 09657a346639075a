package iceberg_test

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/test/memcatalog"
	"ottla.dev/ottla/internal/test/memstore"
)

// must returns a function's result, and panics on its error.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// A fixture is a table in a store in memory.
type fixture struct {
	*testing.T
	store   *memstore.Memory
	catalog *memcatalog.Catalog
	table   *iceberg.Table
}

func newFixture(t *testing.T, schema iceberg.Schema, partitionBy ...string) *fixture {
	f := &fixture{T: t, store: memstore.New()}
	storage := iceberg.Storage{
		OpenBucket: func(objstore.Location, map[string]string) (objstore.Store, error) { return f.store, nil },
	}
	f.catalog = memcatalog.New("s3://lake", iceberg.NewFileIO(storage, nil))
	f.catalog.CreateNamespace(t.Context(), []string{"db"})
	spec := must(iceberg.ParsePartitionBy(schema, partitionBy))
	f.table = must(f.catalog.CreateTable(t.Context(), []string{"db"},
		iceberg.CreateRequest{Name: "t", Schema: schema, Spec: &spec}))
	return f
}

func (f *fixture) file(content iceberg.Content, name string, partition ...any) iceberg.DataFile {
	return iceberg.DataFile{
		Content:     content,
		Path:        f.table.Metadata.DataDir() + "/" + name,
		Format:      iceberg.FormatParquet,
		SpecID:      f.table.Metadata.DefaultSpecID,
		Partition:   partition,
		RecordCount: 10,
		SizeBytes:   100,
	}
}

func (f *fixture) commit(change iceberg.Change) *iceberg.Snapshot {
	f.table = must(iceberg.Commit(f.Context(), f.catalog, f.table, change))
	return f.table.Metadata.Head(change.Branch)
}

func (f *fixture) add(files ...iceberg.DataFile) *iceberg.Snapshot {
	return f.commit(iceberg.Change{Add: files})
}

func (f *fixture) update(updates ...iceberg.Update) {
	f.table = must(f.catalog.CommitTable(f.Context(), f.table, iceberg.CommitRequest{Updates: updates}))
}

func (f *fixture) name(entry iceberg.Entry) string {
	return strings.TrimPrefix(entry.File.Path, f.table.Metadata.DataDir()+"/")
}

func (f *fixture) live() map[string]iceberg.Entry {
	live := map[string]iceberg.Entry{}
	for entry, err := range f.table.LiveFiles(f.Context(), f.table.Metadata.Head("")) {
		if _, twice := live[f.name(entry)]; err != nil || twice {
			f.Fatalf("%s is listed twice, or: %v", f.name(entry), err)
		}
		live[f.name(entry)] = entry
	}
	return live
}

// plan returns each data file with its delete files, as in "a:d1,d2 b:".
func (f *fixture) plan() string {
	var tasks []string
	for _, task := range must(f.table.Plan(f.Context(), f.table.Metadata.Head(""))) {
		var deletes []string
		for _, entry := range task.Deletes {
			deletes = append(deletes, f.name(entry))
		}
		slices.Sort(deletes)
		tasks = append(tasks, f.name(task.Entry)+":"+strings.Join(deletes, ","))
	}
	slices.Sort(tasks)
	return strings.Join(tasks, " ")
}

func TestManifestsKeepPartitionValuesOfEveryType(t *testing.T) {
	schema := iceberg.SchemaOf("b boolean", "i int", "l long", "f float", "d double", "dec decimal(9,2)",
		"dec2 decimal(9,2)", "day date", "t time", "ts timestamp", "tz timestamptz", "1größe.x string", "u uuid",
		"fx fixed[3]", "bin binary")
	var columns []string
	for _, field := range schema.Fields {
		columns = append(columns, field.Name)
	}
	f := newFixture(t, schema, append(columns, "day(ts)")...)
	full := f.file(iceberg.Data, "full", true, int32(-1), int64(math.MinInt64), float32(1.5), math.Inf(-1),
		big.NewInt(-1420), big.NewInt(999999999), int32(-719162), int64(86399999999), int64(-1), int64(math.MaxInt64),
		"", []byte("0123456789abcdef"), []byte{1, 2, 3}, []byte{}, int32(-1))
	full.ColumnSizes = map[int]int64{1: 2}
	full.ValueCounts = map[int]int64{1: 3, 2: 4}
	full.NullCounts = map[int]int64{1: 0}
	full.NaNCounts = map[int]int64{4: 5}
	full.LowerBounds = map[int][]byte{12: {}}
	full.UpperBounds = map[int][]byte{12: []byte("z")}
	full.SplitOffsets = []int64{4, 50}
	full.SortOrderID = new(0)
	nulls := f.file(iceberg.Data, "nulls", make([]any, len(full.Partition))...)
	snapshot := f.add(full, nulls)

	for name, want := range map[string]iceberg.DataFile{"full": full, "nulls": nulls} {
		if got := f.live()[name].File; !reflect.DeepEqual(got, want) {
			t.Errorf("got  %+v\nwant %+v", got, want)
		}
	}
	summaries := must(f.table.Manifests(t.Context(), snapshot))[0].Partitions
	if text := summaries[11]; !text.ContainsNull || text.LowerBound == nil || len(*text.LowerBound) != 0 {
		t.Errorf("the summary of null and the empty string is %+v", text)
	}
}

func TestPlanMatchesDeletesBySequenceNumberPartitionAndPath(t *testing.T) {
	f := newFixture(t, iceberg.SchemaOf("id int", "region string"), "region")
	a := f.file(iceberg.Data, "a", "eu")
	f.add(a, f.file(iceberg.Data, "b", "eu"), f.file(iceberg.Data, "c", "us"))
	onlyA := f.file(iceberg.PositionDeletes, "only-a", "eu")
	onlyA.ReferencedDataFile = a.Path
	fromB := f.file(iceberg.PositionDeletes, "from-b", "eu")
	fromB.LowerBounds = map[int][]byte{iceberg.DeleteFilePathID: []byte(f.file(iceberg.Data, "b").Path)}
	f.add(f.file(iceberg.Data, "d", "eu"), onlyA, fromB, f.file(iceberg.EqualityDeletes, "equal", "eu"))
	f.update(
		iceberg.Update{Action: iceberg.ActionAddSpec, Spec: &iceberg.PartitionSpec{}},
		iceberg.Update{Action: iceberg.ActionSetDefaultSpec, SpecID: new(iceberg.LastAdded)},
	)
	f.add(f.file(iceberg.EqualityDeletes, "global"), f.file(iceberg.PositionDeletes, "unpartitioned"))
	f.add(f.file(iceberg.Data, "e"))

	const want = "a:equal,global,only-a b:equal,from-b,global c:global d:from-b,global e:"
	if got := f.plan(); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestDeletesStillApplyAfterThePartitionColumnIsWidened(t *testing.T) {
	f := newFixture(t, iceberg.SchemaOf("id int"), "id")
	f.add(f.file(iceberg.Data, "a", int32(7)))
	f.table = must(iceberg.UpdateSchema(t.Context(), f.catalog, f.table, iceberg.SchemaOf("id long")))
	f.add(f.file(iceberg.PositionDeletes, "d", int64(7)), f.file(iceberg.Data, "b", int32(8)))
	f.commit(iceberg.Change{MergeManifests: true})
	if got := f.plan(); got != "a:d b:" {
		t.Errorf("the plan is %s", got)
	}
}

func TestMergedManifestsKeepSequenceNumbers(t *testing.T) {
	const commits = 40
	f := newFixture(t, iceberg.SchemaOf("id int"))
	f.update(iceberg.SetProperties(map[string]string{iceberg.PropertyManifestsToMerge: "5"}))
	added := map[string]*iceberg.Snapshot{}
	for i := range commits {
		name := fmt.Sprint(i)
		added[name] = f.add(f.file(iceberg.Data, name))
		if n := len(must(f.table.Manifests(t.Context(), added[name]))); n > 5 {
			t.Fatalf("snapshot %d has %d manifests", i, n)
		}
	}
	live := f.live()
	for name, snapshot := range added {
		got := live[name]
		if got.SnapshotID != snapshot.ID || got.SequenceNumber != snapshot.SequenceNumber ||
			got.FileSequenceNumber != snapshot.SequenceNumber {
			t.Errorf("the entry of %s is %+v; its snapshot is %+v", name, got, snapshot)
		}
	}
}

func TestRewriteFindsFilesWhoseManifestsWereMerged(t *testing.T) {
	f := newFixture(t, iceberg.SchemaOf("id int"))
	f.add(f.file(iceberg.Data, "a"), f.file(iceberg.Data, "b"))
	read := f.add(f.file(iceberg.Data, "c"), f.file(iceberg.PositionDeletes, "d"))
	before := f.live()
	f.commit(iceberg.Change{Add: []iceberg.DataFile{f.file(iceberg.EqualityDeletes, "later")}, MergeManifests: true})
	rewrite := iceberg.Change{
		Operation:          iceberg.OpReplace,
		Add:                []iceberg.DataFile{f.file(iceberg.Data, "ac")},
		Remove:             []iceberg.Entry{before["a"], before["c"], before["d"]},
		DataSequenceNumber: &read.SequenceNumber,
	}
	summary := f.commit(rewrite).Summary
	if got := f.plan(); got != "ac:later b:later" {
		t.Errorf("the plan is %s", got)
	}
	for key, want := range map[string]string{
		"operation": "replace", "total-data-files": "2", "total-records": "20", "total-delete-files": "1",
		"total-position-deletes": "0", "total-files-size": "300", "deleted-data-files": "2", "added-records": "10",
	} {
		if summary[key] != want {
			t.Errorf("%s is %q, want %s", key, summary[key], want)
		}
	}
	if _, err := iceberg.Commit(t.Context(), f.catalog, f.table, rewrite); !errors.Is(err, iceberg.ErrConflict) {
		t.Errorf("removing the files again: %v", err)
	}
}

func TestStaleWriterChangesNothing(t *testing.T) {
	f := newFixture(t, iceberg.SchemaOf("id int"))
	for round := range 2 { // without and with a snapshot
		stale := f.table
		f.commit(iceberg.Change{Properties: map[string]string{"offset": "1"}})
		files := f.store.Keys("")
		change := iceberg.Change{
			Add:        []iceberg.DataFile{f.file(iceberg.Data, "a")},
			Properties: map[string]string{"offset": "2"},
		}
		if _, err := iceberg.Commit(t.Context(), f.catalog, stale, change); !errors.Is(err, iceberg.ErrConflict) {
			t.Fatalf("round %d: %v", round, err)
		}
		if must(f.catalog.LoadTable(t.Context(), stale.Identifier)) != f.table ||
			!slices.Equal(files, f.store.Keys("")) {
			t.Errorf("round %d changed the table or left files", round)
		}
	}
}

func TestCommitKeepsItsFilesIfItMayHaveSucceeded(t *testing.T) {
	f := newFixture(t, iceberg.SchemaOf("id int"))
	f.catalog.Intercept = func(commit func() error) error {
		commit()
		return commit() // a proxy repeats the request
	}
	f.add(f.file(iceberg.Data, "a"))

	var late func() error
	f.catalog.Intercept = func(commit func() error) error {
		late = commit
		return iceberg.ErrCommitUnknown
	}
	_, err := iceberg.Commit(t.Context(), f.catalog, f.table, iceberg.Change{
		Add: []iceberg.DataFile{f.file(iceberg.Data, "b")},
	})
	if !errors.Is(err, iceberg.ErrCommitUnknown) || late() != nil {
		t.Fatal(err)
	}
	f.table = must(f.catalog.LoadTable(t.Context(), f.table.Identifier))
	if got := f.plan(); got != "a: b:" {
		t.Errorf("the plan is %s", got)
	}
}

func TestConflictThatTheTableDoesNotConfirmRemovesNothing(t *testing.T) {
	f := newFixture(t, iceberg.SchemaOf("id int"))
	var late func() error
	f.catalog.Intercept = func(commit func() error) error {
		late = commit
		return iceberg.ErrConflict
	}
	_, err := iceberg.Commit(t.Context(), f.catalog, f.table, iceberg.Change{
		Add: []iceberg.DataFile{f.file(iceberg.Data, "a")},
	})
	if !errors.Is(err, iceberg.ErrConflict) || late() != nil {
		t.Fatal(err)
	}
	f.table = must(f.catalog.LoadTable(t.Context(), f.table.Identifier))
	if got := f.plan(); got != "a:" {
		t.Errorf("the plan is %s", got)
	}
}

// Some writers have listed delete files in a manifest of data files. A merge would turn them into rows.
func TestDeleteFileInADataManifestIsAnError(t *testing.T) {
	f := newFixture(t, iceberg.SchemaOf("id int"))
	manifest := must(f.table.Manifests(t.Context(), f.add(f.file(iceberg.EqualityDeletes, "d"))))[0]
	manifest.Content = iceberg.Data
	for _, err := range f.table.Entries(t.Context(), manifest) {
		if !errors.Is(err, iceberg.ErrInvalid) {
			t.Errorf("got %v", err)
		}
	}
}

func TestRemovalUsesTheSpecOfTheFile(t *testing.T) {
	f := newFixture(t, iceberg.SchemaOf("id int", "region string"), "region")
	f.add(f.file(iceberg.Data, "a", "eu"), f.file(iceberg.Data, "b", "us"))
	f.update(iceberg.Update{Action: iceberg.ActionAddSpec, Spec: &iceberg.PartitionSpec{}},
		iceberg.Update{Action: iceberg.ActionSetDefaultSpec, SpecID: new(iceberg.LastAdded)})
	f.table = must(iceberg.UpdateSchema(t.Context(), f.catalog, f.table, iceberg.SchemaOf("id int")))
	f.commit(iceberg.Change{Add: []iceberg.DataFile{f.file(iceberg.Data, "c")}, Remove: []iceberg.Entry{f.live()["a"]}})
	if b := f.live()["b"].File; f.plan() != "b: c:" || b.SpecID != 0 || b.Partition[0] != "us" {
		t.Errorf("the plan is %s, with %+v", f.plan(), b)
	}
}

func TestBranchStartsFromMainAndKeepsItsRetention(t *testing.T) {
	f := newFixture(t, iceberg.SchemaOf("id int"))
	main := f.add(f.file(iceberg.Data, "a"))
	first := f.commit(iceberg.Change{Branch: "audit", Add: []iceberg.DataFile{f.file(iceberg.Data, "b")}})
	f.update(iceberg.SetRef("audit", iceberg.Ref{SnapshotID: first.ID, Type: iceberg.Branch, MinSnapshotsToKeep: 7}))
	second := f.commit(iceberg.Change{Branch: "audit", Add: []iceberg.DataFile{f.file(iceberg.Data, "c")}})
	if m := f.table.Metadata; m.Head("").ID != main.ID || m.Refs["audit"].MinSnapshotsToKeep != 7 {
		t.Errorf("the refs are %+v", m.Refs)
	}
	if n := len(must(f.table.Plan(t.Context(), second))); n != 3 {
		t.Errorf("the branch has %d files", n)
	}
}

func TestCommitRejects(t *testing.T) {
	f := newFixture(t, iceberg.SchemaOf("id int"))
	f.update(iceberg.SetRef("v1", iceberg.Ref{SnapshotID: f.add().ID, Type: iceberg.Tag}))
	old := fmt.Sprintf("%s%d-00.parquet", iceberg.FilePrefix(f.table.Metadata),
		time.Now().Add(-iceberg.OrphanAge+time.Hour).Unix())
	for want, change := range map[string]iceberg.Change{
		"it is a tag":        {Branch: "v1"},
		"as an orphan":       {Add: []iceberg.DataFile{f.file(iceberg.Data, old)}},
		"1 partition values": {Add: []iceberg.DataFile{f.file(iceberg.Data, "a", "eu")}},
	} {
		if _, err := iceberg.Commit(t.Context(), f.catalog, f.table, change); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestTruncatedManifestIsAnError(t *testing.T) {
	f := newFixture(t, iceberg.SchemaOf("id int"))
	snapshot := f.add(f.file(iceberg.Data, "a"))
	key := strings.TrimPrefix(must(f.table.Manifests(t.Context(), snapshot))[0].Path, "s3://lake/")
	data, _ := f.store.Bytes(key)
	syncMarker := string(data[len(data)-16:])
	f.store.Set(key, data[:strings.Index(string(data), syncMarker)+16])
	if _, err := f.table.Plan(t.Context(), snapshot); err == nil || !strings.Contains(err.Error(), "corrupt manifest") {
		t.Errorf("got %v", err)
	}
}
