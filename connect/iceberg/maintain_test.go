package iceberg

import (
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/maintain"
	"ottla.dev/ottla/internal/test/suite"
)

// uncompressed keeps the pooled zstd coders, whose channels cannot be shared, out of a synctest bubble.
const uncompressed = writePropsPrefix + "write.parquet.compression-codec=none"

// unusedFiles returns the files under a table's location that its metadata does not refer to.
func unusedFiles(t *testing.T, table *iceberg.Table) (unused []string) {
	t.Helper()
	used := map[string]bool{table.MetadataLocation: true}
	for _, entry := range table.Metadata.MetadataLog {
		used[entry.MetadataFile] = true
	}
	for _, snapshot := range table.Metadata.Snapshots {
		used[snapshot.ManifestList] = true
		manifests, err := table.Manifests(t.Context(), &snapshot)
		must(t, err)
		for _, manifest := range manifests {
			if used[manifest.Path] {
				continue
			}
			used[manifest.Path] = true
			for entry, err := range table.LiveEntries(t.Context(), manifest) {
				must(t, err)
				used[entry.File.Path] = true
			}
		}
	}
	for object, err := range table.IO.List(t.Context(), table.Metadata.Location) {
		must(t, err)
		if !used[object.Key] {
			unused = append(unused, object.Key)
		}
		delete(used, object.Key)
	}
	for missing := range used {
		t.Fatalf("%s is missing", missing)
	}
	return unused
}

func idleFor(d time.Duration, tasks ...*testSink) {
	for range d / time.Second {
		time.Sleep(time.Second)
		for _, task := range tasks {
			task.pending()
		}
	}
}

func TestSmallCommitsLeaveFewSnapshotsAndFiles(t *testing.T) {
	commits := int64(2000)
	snapshotLimit := 100
	properties := []string{intervalProperty + "=50", uncompressed}
	if !suite.Full() {
		commits = 40
		snapshotLimit = 10
		properties = append(properties, createPropsPrefix+"ottla.maintenance.max-snapshots=10")
	}
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		s := r.open(properties...)
		for offset := range commits {
			must(t, s.send(numbered(0, offset, offset+1)...))
			time.Sleep(50 * time.Millisecond)
			if len(s.pending()) > 0 {
				t.Fatalf("offset %d was not committed", offset)
			}
		}
		idleFor(time.Minute, s)

		table := r.load("db.t")
		snapshots := len(table.Metadata.Snapshots)
		dataFiles, _ := table.Metadata.Head(mainBranch).Total(iceberg.SummaryTotalDataFiles)
		unused := unusedFiles(t, table)
		t.Logf("%d commits left %d snapshots, %d data files and %d unused files",
			commits, snapshots, dataFiles, len(unused))
		if snapshots > snapshotLimit || dataFiles > min(50, commits/4) || len(unused) > 0 {
			t.Error("that is too many")
		}
		if warnings := s.progress().Warnings; len(warnings) > 0 {
			t.Errorf("the task warns: %q", warnings)
		}

		// The offsets have survived the merges and the expiry.
		r.open(properties...).write(numbered(0, 0, commits+1)...)
		r.wantRows("db.t", numberedRows(commits+1)...)
	})
}

func TestTaskRemovesTheFilesThatItExpiredAfterAnotherTookOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		properties := []string{
			intervalProperty + "=0", uncompressed, createPropsPrefix + "ottla.maintenance.max-snapshots=2",
		}
		tasks := []*testSink{r.open(properties...), r.open(properties...)}
		tasks[1].tables["db.t"].env.Task = tasks[0].env.Task + 1
		for partition, task := range tasks {
			for offset := range int64(5) {
				must(t, task.send(numbered(int32(partition), offset, offset+1)...))
				task.pending()
			}
		}
		idleFor(2*time.Minute, tasks...)
		r.wantRows("db.t", numberedRows(5, 5)...)
		if unused := unusedFiles(t, r.load("db.t")); len(unused) > 0 {
			t.Errorf("these files are left: %q", unused)
		}
	})
}

func TestSlowCommitsLeaveTimeToRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		s := r.open(intervalProperty+"=1000", uncompressed)
		r.beforeNextCommit(func() { time.Sleep(2 * time.Second) })
		s.write(numbered(0, 0, 1)...)
		must(t, s.send(numbered(0, 1, 2)...))
		if len(s.pending()) == 0 {
			t.Error("the next commit followed at once")
		}
		idleFor(2*time.Second, s)
		r.wantRows("db.t", numberedRows(2)...)
	})
}

func TestSnapshotsExpireOnlyInTheSinksOwnTables(t *testing.T) {
	earlierRelease := map[string]string{iceberg.PropertyPreviousVersions: "10", iceberg.PropertyManifestsToMerge: "16"}
	for name, c := range map[string]struct {
		table     map[string]string // nil if the sink creates it
		connector []string
		expires   bool
	}{
		"its own":                       {expires: true},
		"another engine":                {table: map[string]string{}},
		"another engine, with a policy": {table: map[string]string{"history.expire.max-snapshot-age-ms": "1000"}},
		"on request": {
			table:   map[string]string{maintain.PropertyMaxSnapshots: "100"},
			expires: true,
		},
		"earlier release": {table: earlierRelease, expires: true},
		"earlier release, with a configured property": {
			table:     with(earlierRelease, iceberg.PropertyPreviousVersions, "3"),
			connector: []string{createPropsPrefix + iceberg.PropertyPreviousVersions + "=3"},
			expires:   true,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			if c.table != nil {
				r.create("p long", "o long")
				r.update(iceberg.SetProperties(with(c.table, "owner", "someone")))
			}
			s := r.open(append(c.connector, uncompressed)...)
			s.write(numbered(0, 0, 1)...)
			first := r.load("db.t").Metadata.Head(mainBranch).ID
			time.Sleep(6 * 24 * time.Hour)
			s.write(numbered(0, 1, 2)...)
			s.pending()
			if expired := r.load("db.t").Metadata.SnapshotByID(first) == nil; expired != c.expires {
				t.Errorf("%s: the first snapshot has expired: %t", name, expired)
			}
		})
	}
}

func TestHistoryThatNothingExpiresIsReported(t *testing.T) {
	r := newRig(t)
	r.create("p long", "o long")
	s := r.open()
	table := s.tables["db.t"]
	grown := *table.meta
	grown.Metadata = new(*grown.Metadata)
	grown.Metadata.Snapshots = make([]iceberg.Snapshot, manySnapshots+1)
	must(t, table.adopt(&grown))
	if warnings := s.progress().Warnings; len(warnings) != 1 {
		t.Errorf("got the warnings %q", warnings)
	}
}
