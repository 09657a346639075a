package node_test

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

const (
	deletedText      = "erase-me@example.test"
	deletionDeadline = 4 * time.Minute
)

// namesWithoutRecords lists the constants of package storage that name files without bytes of a topic's records.
const namesWithoutRecords = `IndexSuffix TimeSuffix TxnSuffix SnapshotSuffix EpochName TopicIDName LostName SkippedName
	ArrivalName MetaName LockName CleanName RecoveryName HighWatermarkName StartName CleanerName MarkerName
	IncarnationName DurableName SummaryName BallastFile ProbeFile MetadataMarkFile ClockFile SamplesFile EventsFile
	OtherHistoryFile TuningFile guardPrefix gapPrefix syncedPrefix suspectFile reservedFile keptNoteName reportSuffix`

// A recordPlace is a kind of file that can hold records, with one way in which they get there and are removed.
type recordPlace struct {
	names   string // the constants that name such files
	way     string
	configs memcluster.Props
	remove  func(x *deletionRig)
}

func recordPlaces() []recordPlace {
	compacted := memcluster.Props{"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "1"}
	return []recordPlace{
		{"LogSuffix", "delete-records", nil, (*deletionRig).deleteRecords},
		{"LogSuffix", "tombstone", compacted, func(x *deletionRig) { x.produce("a", nil) }},
		{"LogSuffix", "newer value", compacted, func(x *deletionRig) { x.produce("a", []byte("new")) }},
		{"LogSuffix", "retention", memcluster.Props{"retention.ms": "60000"}, func(x *deletionRig) {
			x.trickles = true
			x.pass(time.Minute)
		}},
		{
			"DeletedSuffix",
			"a long delay",
			memcluster.Props{"file.delete.delay.ms": "86400000"},
			(*deletionRig).deleteRecords,
		},
		{"journalPrefix", "a burst", nil, func(x *deletionRig) {
			for range 100 {
				x.produce("a", []byte(deletedText))
			}
			x.wantIn(".ottla_journal_")
			x.deleteRecords()
			x.trickles = true
		}},
		{"DeleteSuffix", "a deleted topic", nil, (*deletionRig).deleteTopic},
		{"StraySuffix", "a broker misses the topic's deletion", nil, func(x *deletionRig) {
			x.Stop(x.away)
			x.deleteTopic()
			x.pass(deletionDeadline)
			x.Start(x.away)
		}},
		{"StraySuffix", "the topic of a stray is deleted", nil, func(x *deletionRig) {
			x.strand()
			x.deleteTopic()
		}},
		{"SetAsideDir", "a truncation", nil, func(x *deletionRig) {
			x.must(x.away.Broker().Topic("people").Partition(0).Log().Repair().SetAside(0, 1, "a test"))
			x.wantIn(format.SetAsideDir)
			x.deleteRecords()
		}},
		{"QuarantineDir", "corruption", nil, func(x *deletionRig) {
			x.Stop(x.away)
			segment := "people-0/" + format.SegmentName(0, format.LogSuffix)
			data, err := vfs.ReadFile(x.away.Disk, filepath.Join(memcluster.DataDir, segment), 1<<20)
			x.must(err)
			data[len(data)-1]++
			x.plant(segment, data)
			x.Start(x.away)
			x.wantIn(format.QuarantineDir)
			x.deleteRecords()
		}},
		{
			"CleanedSuffix SwapSuffix TmpSuffix patchFile FutureSuffix QuarantinedJournal",
			"leftovers",
			nil,
			func(x *deletionRig) {
				x.Stop(x.away)
				segment := format.SegmentName(0, format.LogSuffix)
				journal := format.JournalName(0) + format.QuarantinedJournal + "1"
				for _, name := range []string{
					"people-0/" + segment + format.CleanedSuffix, "people-0/" + segment + format.SwapSuffix,
					"people-0/" + segment + format.TmpSuffix, "people-0/ottla-patch" + format.TmpSuffix,
					"people-0." + strings.Repeat("0", 32) + format.FutureSuffix + "/" + segment, journal,
				} {
					x.plant(name, []byte(deletedText))
				}
				x.must(x.away.Disk.Chtimes(filepath.Join(memcluster.DataDir, journal), time.Now().AddDate(0, 0, -7)))
				x.Start(x.away)
				x.deleteRecords()
			},
		},
	}
}

// deletionRig is a cluster with the topic people, whose first record has deletedText.
type deletionRig struct {
	*memcluster.Cluster

	client   *kgo.Client
	away     *memcluster.Node // the broker that a test may stop; it is no controller
	trickles bool             // the topic gets a record now and then
}

func withDeletionRig(t *testing.T, configs memcluster.Props, test func(*deletionRig)) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 1, memcluster.Props{
			"default.replication.factor": "2", "log.retention.check.interval.ms": "5000",
			"ottla.log.journal.mode": "on", "ottla.log.journal.min.partitions": "1",
			"share.coordinator.state.topic.min.isr": "1",
		})
		x := &deletionRig{Cluster: c, away: c.Join()}
		x.client = c.Client(kgo.ProducerBatchCompression(kgo.NoCompression()))
		all := memcluster.Props{config.DeleteDeadline: fmt.Sprint(deletionDeadline.Milliseconds())}
		maps.Copy(all, configs)
		c.CreateTopic("people", 1, all)
		x.produce("a", []byte(deletedText))
		x.wantIn(format.LogSuffix)
		test(x)
	})
}

func (x *deletionRig) must(err error) {
	x.T.Helper()
	if err != nil {
		x.T.Fatal(err)
	}
}

func (x *deletionRig) produce(key string, value []byte) int64 {
	x.T.Helper()
	r := &kgo.Record{Topic: "people", Key: []byte(key), Value: value}
	x.must(x.client.ProduceSync(x.Context(), r).FirstErr())
	return r.Offset
}

// deleteRecords deletes all records so far, and leaves a newer one in their segment.
func (x *deletionRig) deleteRecords() {
	x.T.Helper()
	offsets := kadm.Offsets{}
	offsets.AddOffset("people", 0, x.produce("b", []byte("kept")), -1)
	deleted, err := kadm.NewClient(x.client).DeleteRecords(x.Context(), offsets)
	x.must(err)
	x.must(deleted.Error())
}

func (x *deletionRig) deleteTopic() {
	x.T.Helper()
	_, err := kadm.NewClient(x.client).DeleteTopic(x.Context(), "people")
	x.must(err)
}

// strand moves the partition off a broker that is down, whose log then becomes a stray.
func (x *deletionRig) strand() {
	x.T.Helper()
	x.Stop(x.away)
	var move kadm.AlterPartitionAssignmentsReq
	move.Assign("people", 0, []int32{1})
	moved, err := kadm.NewClient(x.client).AlterPartitionAssignments(x.Context(), move)
	x.must(err)
	x.must(moved.Error())
	x.Start(x.away)
	x.wantIn(format.StraySuffix)
}

func (x *deletionRig) plant(name string, data []byte) {
	path := filepath.Join(memcluster.DataDir, name)
	x.must(x.away.Disk.MkdirAll(filepath.Dir(path), 0o755))
	x.must(vfs.WriteFileSync(x.away.Disk, path, data, 0o644))
}

func (x *deletionRig) pass(d time.Duration) {
	const step = 10 * time.Second
	for range d / step {
		bubble.Elapse(step)
		if x.trickles {
			x.produce("c", []byte("later"))
		}
	}
}

// holders returns the files of all nodes that contain deletedText.
func (x *deletionRig) holders() (found []string) {
	for _, n := range x.Nodes {
		for dirs := []string{"/"}; len(dirs) > 0; dirs = dirs[1:] {
			entries, _ := n.Disk.ReadDir(dirs[0]) // a running node may just have removed the directory
			for _, e := range entries {
				path := filepath.Join(dirs[0], e.Name())
				if e.IsDir() {
					dirs = append(dirs, path)
				} else if data, _ := vfs.ReadFile(n.Disk, path, 1<<30); bytes.Contains(data, []byte(deletedText)) {
					found = append(found, n.Host+":"+path)
				}
			}
		}
	}
	return found
}

// wantIn waits until a file whose path contains part has deletedText.
func (x *deletionRig) wantIn(part string) {
	x.T.Helper()
	wait.Until(x.T, "the record is in "+part, func() bool {
		return strings.Contains(strings.Join(x.holders(), " "), part)
	})
}

func (x *deletionRig) overdue() (texts []string) {
	for _, n := range x.Nodes {
		if n.Node == nil {
			continue
		}
		for _, f := range n.Broker().Conditions() {
			if f.Kind == condition.DeletionOverdue {
				texts = append(texts, f.What)
			}
		}
	}
	return texts
}

func (x *deletionRig) wantOverdue(parts ...string) {
	x.T.Helper()
	got := x.overdue()
	if !slices.EqualFunc(got, parts, strings.Contains) {
		x.T.Fatalf("overdue: %q, want %q", got, parts)
	}
}

func TestDeletedRecordsLeaveEveryFileWithinTheDeadline(t *testing.T) {
	for _, place := range recordPlaces() {
		t.Run(place.way, func(t *testing.T) {
			withDeletionRig(t, place.configs, func(x *deletionRig) {
				place.remove(x)
				x.pass(deletionDeadline)
				if found := x.holders(); len(found) > 0 {
					x.T.Errorf("the record is still in %q", found)
				}
				x.wantOverdue()
				for res := range x.Running().Image().Configs() {
					if res.Kind() == pseudotopic.ErasedTopic {
						x.T.Errorf("the metadata still has %s", res.Name)
					}
				}
			})
		})
	}
}

// A new kind of file needs a deadline in recordPlaces, unless it cannot hold records.
func TestEachKindOfFileHasADeadlineOrNoRecords(t *testing.T) {
	listed := strings.Fields(namesWithoutRecords)
	for _, place := range recordPlaces() {
		listed = append(listed, strings.Fields(place.names)...)
	}
	namesFile := regexp.MustCompile(`(Name|File|Dir|Suffix|Prefix|Journal)$`)
	var declared []string
	for _, dir := range []string{"../storage", "../storage/format"} {
		paths, _ := filepath.Glob(dir + "/*.go")
		for _, path := range slices.DeleteFunc(paths, func(path string) bool {
			return strings.HasSuffix(path, "_test.go")
		}) {
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			declared = append(declared, slices.DeleteFunc(textConstants(file), func(name string) bool {
				return !namesFile.MatchString(name)
			})...)
		}
	}
	for _, name := range declared {
		if !slices.Contains(listed, name) {
			t.Errorf("%s is neither in recordPlaces nor in namesWithoutRecords", name)
		}
	}
	for _, name := range listed {
		if !slices.Contains(declared, name) {
			t.Errorf("%s is listed, but not declared", name)
		}
	}
}

// textConstants returns the names of a file's constants that have a value other than a plain number or iota.
func textConstants(file *ast.File) (names []string) {
	for _, decl := range file.Decls {
		group, ok := decl.(*ast.GenDecl)
		if !ok || group.Tok != token.CONST {
			continue
		}
		for _, spec := range group.Specs {
			spec := spec.(*ast.ValueSpec)
			for i, value := range spec.Values {
				literal, isLiteral := value.(*ast.BasicLit)
				if spec.Type == nil && (!isLiteral || literal.Kind == token.STRING) {
					names = append(names, spec.Names[i].Name)
				}
			}
		}
	}
	return names
}

func TestAStrayOfAnExistingTopicStaysAndIsReported(t *testing.T) {
	withDeletionRig(t, nil, func(x *deletionRig) {
		x.strand()
		x.deleteRecords()
		x.pass(deletionDeadline + time.Minute)
		x.wantIn(format.StraySuffix)
		x.wantOverdue("1 stray log (first: " + memcluster.DataDir + "/people-0.")
		x.must(x.away.Disk.RemoveAll(filepath.Dir(strings.TrimPrefix(x.holders()[0], x.away.Host+":"))))
		x.pass(time.Minute)
		x.wantOverdue()
	})
}

func TestAnOverdueDeletionNamesItsCause(t *testing.T) {
	withDeletionRig(t, nil, func(x *deletionRig) {
		x.Stop(x.away)
		x.deleteRecords()
		pin := x.Running().Broker().Topic("people").Partition(0).Pin()
		x.pass(deletionDeadline + time.Minute)
		x.wantOverdue("(first: people-0): the replica on broker 2 is away", "(first: people-0): a backup is copying")
		pin.Release()
		x.Start(x.away)
		x.pass(deletionDeadline)
		x.wantOverdue()
		if found := x.holders(); len(found) > 0 {
			x.T.Errorf("the record is still in %q", found)
		}
	})
}
