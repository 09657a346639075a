package iceberg

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/test/suite"
)

func partitionOfIn(partition int32) connect.TopicPartition {
	return connect.TopicPartition{Topic: "in", Partition: partition}
}

// changed applies a change to each record.
func changed(records []*connect.SinkRecord, change func(*connect.SinkRecord)) []*connect.SinkRecord {
	for _, r := range records {
		change(r)
	}
	return records
}

// resumed returns records of partition 0 for a task that started at the first of them.
func resumed(first, end int64) []*connect.SinkRecord {
	return changed(numbered(0, first, end), func(r *connect.SinkRecord) { r.Assignment.Start = first })
}

func TestOffsetsArePendingUntilTheirSnapshot(t *testing.T) {
	r := newRig(t)
	s := r.open()
	must(t, s.send(numbered(0, 0, 3)...))
	must(t, s.send(numbered(0, 3, 5)...))
	if first, found := s.pending()[partitionOfIn(0)]; !found || first != 0 {
		t.Errorf("pending: %v", s.pending())
	}
	r.wantRows("db.t")

	s.interval = 0
	if pending := s.pending(); len(pending) != 0 {
		t.Errorf("pending after the interval: %v", pending)
	}
	r.wantRows("db.t", numberedRows(5)...)
	if gauges := s.progress().Gauges; gauges["table_rows"] != 5 || gauges["buffered_records"] != 0 {
		t.Errorf("gauges: %v", gauges)
	}

	s.write(numbered(0, 2, 5)...)
	s.write(jsonRecords(t, 5, "null")...)
	if n := len(r.load("db.t").Metadata.Snapshots); n != 1 || len(s.pending()) != 0 {
		t.Errorf("%d snapshots after duplicates and a tombstone, pending %v", n, s.pending())
	}
}

// Apache's sink commits files twice after a rebalance: iceberg issues 13763 and 16282.
func TestAZombieAddsOnlyWhatTheTableLacks(t *testing.T) {
	for _, zombieEnd := range []int64{3, 6, 9} {
		r := newRig(t)
		zombie := r.open()
		must(t, zombie.send(numbered(0, 0, zombieEnd)...))
		owner := r.open()
		// The owner commits between the zombie's check of the offsets and its commit.
		r.catalog.Intercept = func(commit func() error) error {
			r.catalog.Intercept = nil
			owner.write(numbered(0, 0, 6)...)
			return commit()
		}
		zombie.write()
		r.wantRows("db.t", numberedRows(max(zombieEnd, 6))...)
		owner.write(numbered(0, 6, 12)...)
		r.wantRows("db.t", numberedRows(12)...)
	}
}

// A simulation has a consumer group whose tasks crash, lose partitions and live on as zombies, and a
// catalog that loses requests and replies, and applies requests late.
type simulation struct {
	*rig
	random  *rand.Rand
	owners  []*testSink // by partition
	next    []int64     // the position of the owner
	group   []int64     // the committed offsets
	zombies []*testSink
	delayed []func() error
}

func (s *simulation) newTask() *testSink {
	return s.open(tablesProperty+"=db.t,db.u", "iceberg.table.db.u.partition-by=p")
}

func (s *simulation) intercept(commit func() error) error {
	switch s.random.IntN(8) {
	case 0:
		_ = commit()
	case 1:
		s.delayed = append(s.delayed, commit)
	case 2:
		return iceberg.ErrUnavailable
	case 3:
		return errors.New("access denied")
	default:
		return commit()
	}
	return iceberg.ErrCommitUnknown
}

func (s *simulation) reassign(partition int, to *testSink) {
	s.owners[partition] = to
	s.next[partition] = s.group[partition]
}

func (s *simulation) step() {
	ctx := s.tb.Context()
	partition := s.random.IntN(len(s.owners))
	owner := s.owners[partition]
	switch s.random.IntN(10) {
	case 0: // a crash or a pause
		s.zombies = append(s.zombies, owner)
		successor := s.newTask()
		for p := range s.owners {
			if s.owners[p] == owner {
				s.reassign(p, successor)
			}
		}
	case 1: // a rebalance
		owner.Revoke([]connect.TopicPartition{partitionOfIn(int32(partition))})
		s.reassign(partition, s.owners[s.random.IntN(len(s.owners))])
	case 2:
		if len(s.zombies) > 0 {
			_ = s.zombies[s.random.IntN(len(s.zombies))].Commit(ctx)
		}
	case 3:
		for _, commit := range s.delayed {
			_ = commit()
		}
	case 4, 5:
		_ = owner.Commit(ctx) // may reach only one table
	case 6:
		first, found := owner.pending()[partitionOfIn(int32(partition))]
		if !found {
			first = s.next[partition]
		}
		s.group[partition] = first
	default:
		end := s.next[partition] + 1 + s.random.Int64N(5)
		must(s.tb, owner.send(numbered(int32(partition), s.next[partition], end)...))
		s.next[partition] = end
	}
}

func TestEachOffsetOnceDespiteCrashesZombiesAndLostReplies(t *testing.T) {
	const end = 1000
	for seed := range uint64(4) {
		s := &simulation{rig: newRig(t), random: rand.New(rand.NewPCG(seed, 0))}
		s.owners = []*testSink{s.newTask(), s.newTask(), s.newTask()}
		s.next = make([]int64, len(s.owners))
		s.group = make([]int64, len(s.owners))
		s.catalog.Intercept = s.intercept
		for range 200 {
			s.step()
		}
		s.catalog.Intercept = nil
		for p, owner := range s.owners {
			owner.write(numbered(int32(p), s.next[p], end)...)
		}
		for _, zombie := range s.zombies {
			zombie.write()
		}
		s.wantRows("db.t", numberedRows(end, end, end)...)
		s.wantRows("db.u", numberedRows(end, end, end)...)
	}
}

func TestReusedOffsetsAreNewRecords(t *testing.T) {
	for name, change := range map[string]func(*connect.SinkRecord){
		"a topic that has got an ID":  func(r *connect.SinkRecord) { r.Assignment.TopicID[0] = 1 },
		"a truncated or restored log": func(r *connect.SinkRecord) { r.LeaderEpoch = 10_000 },
		"another topic, renamed":      func(r *connect.SinkRecord) { r.Origin.Topic = "other" },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			s := r.open()
			s.write(numbered(0, 0, 4)...)
			s.write(changed(numbered(0, 0, 2), change)...)
			restarted := r.open()
			restarted.write(numbered(0, 0, 1)...)
			restarted.write(changed(numbered(0, 0, 3), change)...)
			r.wantRows("db.t", slices.Concat(numberedRows(4), numberedRows(3))...)
		})
	}
}

func TestARecreatedTopicNeedsADecision(t *testing.T) {
	ofTopic := func(id byte, end int64) []*connect.SinkRecord {
		return changed(numbered(0, 0, end), func(r *connect.SinkRecord) { r.Assignment.TopicID[0] = id })
	}
	r := newRig(t)
	r.open().write(ofTopic(1, 4)...)
	wantError(t, r.open().send(ofTopic(2, 2)...), "topic in was created again")
	r.wantRows("db.t", numberedRows(4)...)

	r.open(lostRecordsProperty + "=continue").write(ofTopic(2, 2)...)
	r.open().write(ofTopic(2, 3)...) // the decision is needed only once
	r.wantRows("db.t", slices.Concat(numberedRows(4), numberedRows(3))...)
	if len(r.load("db.t").Metadata.Incomplete()["test"]) != 1 {
		t.Errorf("the table is not marked: %v", r.load("db.t").Metadata.Properties)
	}
}

func TestAppendsDoNotHideADelete(t *testing.T) {
	for name, c := range map[string]struct {
		row      string
		settings []string
		rejected bool
	}{
		"a plain row": {row: `{"id":1}`, rejected: true},
		"a routed row": {
			row: `{"to":"db.t"}`, rejected: true,
			settings: []string{routeFieldProperty + "=to", tablePrefix + "db.t." + routeRegexSetting + "=db.t"},
		},
		"a stated choice": {row: `{"id":1}`, settings: []string{tombstonesProperty + "=ignore"}},
		"a change event":  {row: `{"op":"d","before":{"id":1}}`},
		"a rewritten row": {row: `{"id":1,"__deleted":"true"}`},
	} {
		t.Run(name, func(t *testing.T) {
			s := newRig(t).open(c.settings...)
			err := s.send(changed(jsonRecords(t, 0, c.row, "null"), func(r *connect.SinkRecord) { r.Key = "1" })...)
			if c.rejected {
				wantError(t, err, tombstonesProperty+"=ignore")
			} else {
				must(t, err)
			}
		})
	}
}

func TestLeaderEpochsThatStartAgainFailTheTask(t *testing.T) {
	r := newRig(t)
	r.open().write(changed(numbered(0, 0, 2), func(r *connect.SinkRecord) { r.LeaderEpoch = 5 })...)
	wantError(t, r.open().send(numbered(0, 2, 3)...), "remove the table property ottla.offsets.test")
}

func TestConnectorsAndBranchesHaveTheirOwnOffsets(t *testing.T) {
	r := newRig(t)
	r.open().write(numbered(0, 0, 2)...)
	r.openAs("other").write(numbered(0, 0, 1)...)
	r.open(defaultPrefix + "commit-branch=audit").write(resumed(2, 3)...)
	r.wantRows("db.t", "[0 0]", "[0 0]", "[0 1]")
	rows, err := appendedRows(t.Context(), r.load("db.t"), "audit")
	must(t, err)
	must(t, compareRows(rows, []string{"[0 0]", "[0 0]", "[0 1]", "[0 2]"}))
}

func TestARolledBackTableNeedsADecision(t *testing.T) {
	rolledBack := func() *rig {
		r := newRig(t)
		s := r.open()
		s.write(numbered(0, 0, 2)...)
		good := r.load("db.t").Metadata.Head(mainBranch).ID
		s.write(slices.Concat(numbered(0, 2, 4), numbered(1, 0, 2))...)
		r.update(iceberg.Update{
			Action:     iceberg.ActionSetRef,
			RefName:    mainBranch,
			RefType:    iceberg.Branch,
			SnapshotID: &good,
		})
		must(t, s.send(numbered(0, 4, 5)...))
		wantError(t, s.Commit(t.Context()), "the table was rolled back")
		wantError(t, r.open().send(resumed(4, 5)...), "lacks the records of in-0 from offset 2 on")
		return r
	}

	r := rolledBack()
	r.open().write(numbered(1, 0, 3)...)
	// Another partition's commit does not hide the loss.
	wantError(t, r.open().send(resumed(4, 5)...), "rolled back")
	r.open().write(numbered(0, 0, 5)...)
	r.open().write(resumed(5, 6)...)
	r.wantRows("db.t", numberedRows(6, 3)...)

	r = rolledBack()
	r.update(iceberg.RemoveProperties("ottla.offsets.test"))
	r.open().write(resumed(4, 5)...)
	r.wantRows("db.t", "[0 0]", "[0 1]", "[0 4]")
}

func TestOffsetsOutliveTheirSnapshot(t *testing.T) {
	r := newRig(t)
	r.open().write(numbered(0, 0, 2)...)
	ours := r.load("db.t").Metadata.Head(mainBranch).ID
	r.openAs("engine").write(numbered(1, 0, 1)...)
	r.update(iceberg.RemoveSnapshots(ours))
	r.open().write(resumed(1, 3)...)
	r.wantRows("db.t", numberedRows(3, 1)...)
}

func TestADroppedTableIsReported(t *testing.T) {
	r := newRig(t)
	s := r.open()
	s.write(numbered(0, 0, 2)...)
	must(t, r.catalog.DropTable(t.Context(), r.load("db.t").Identifier))
	must(t, s.send(numbered(0, 2, 3)...))
	wantError(t, s.Commit(t.Context()), "was dropped")

	// Earlier releases committed the ID of the group's member with an offset.
	at := connect.Resumption{TopicPartition: partitionOfIn(0), Offset: 2, Metadata: "member"}
	restarted := r.open()
	must(t, restarted.Resume(t.Context(), at))
	restarted.write(resumed(2, 3)...)
	wantError(t, s.Commit(t.Context()), "was dropped")
	if warnings := fmt.Sprint(r.open().progress().Warnings); !strings.Contains(warnings, "lacks the earlier records") {
		t.Errorf("warnings: %s", warnings)
	}
}

func TestTakeOverContinuesAtTheGroupsOffsets(t *testing.T) {
	r := newRig(t)
	r.openAs("apache").write(numbered(0, 0, 5)...)
	s := r.open()
	must(t, s.Resume(t.Context(), connect.Resumption{TopicPartition: partitionOfIn(0), Offset: 5}))
	s.write(resumed(5, 7)...)
	r.wantRows("db.t", numberedRows(7)...)
	if warnings := s.progress().Warnings; warnings != nil {
		t.Errorf("warnings: %v", warnings)
	}
}

func TestStoredOffsetsKeepTheirFormat(t *testing.T) {
	r := newRig(t)
	r.openAs("other").write(numbered(1, 0, 1)...)
	stored := `{"sequence":1,"time-ms":1,"task":0,"partitions":{"in/AAAAAAAAAAAAAAAAAAAAAA/0":{"next":2,"epoch":0,"from":0}}}`
	r.update(iceberg.SetProperties(map[string]string{"ottla.offsets.test": stored}))
	s := r.open()
	s.write(numbered(0, 0, 3)...)
	r.wantRows("db.t", "[1 0]", "[0 2]")

	r.update(iceberg.SetProperties(map[string]string{"ottla.offsets.test": "{}"}))
	must(t, s.send(numbered(0, 3, 4)...))
	wantError(t, s.Commit(t.Context()), "invalid table property")
}

func TestManyOpenPartitionsAreSpooled(t *testing.T) {
	const partitions = 1000
	rounds := int64(400)
	if !suite.Full() {
		rounds = 50
	}
	r := newRig(t)
	s := r.open(defaultPrefix+"partition-by=part", maintenanceProperty+"=false")
	text := strings.Repeat("x", 1000)
	for round := range rounds {
		records := numbered(0, round*partitions, (round+1)*partitions)
		for i, record := range records {
			record.Value = connect.Map{{Key: "part", Value: int64(i)}, {Key: "text", Value: text}}
		}
		must(t, s.send(records...))
	}
	runtime.GC()
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	if spool := s.tables["db.t"].rows; spool.memory > maxSpoolMemory || spool.fileSize == 0 {
		t.Errorf("%d bytes of %d are in memory", spool.memory, spool.size)
	}
	t.Logf("%d MB of rows with a heap of %d MB", rounds, memory.HeapAlloc>>20)
	if !suite.Full() {
		return
	}
	s.write()
	head := r.load("db.t").Metadata.Head(mainBranch)
	if head.Summary["total-data-files"] != "1000" || head.Summary["total-records"] != "400000" {
		t.Errorf("summary: %v", head.Summary)
	}
}

func TestFilesEndAtTheirTargetSize(t *testing.T) {
	r := newRig(t)
	s := r.open(writePropsPrefix+targetSizeProperty+"=50000", writePropsPrefix+"write.parquet.compression-codec=none")
	s.write(numbered(0, 0, 20_000)...)
	r.wantRows("db.t", numberedRows(20_000)...)
	if files := r.load("db.t").Metadata.Head(mainBranch).Summary["total-data-files"]; files < "5" || len(files) > 1 {
		t.Errorf("%s files for 360 kB", files)
	}
}
