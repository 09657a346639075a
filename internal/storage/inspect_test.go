package storage

import (
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

func TestInspectReadsWhatALogWrote(t *testing.T) {
	fsys := vfs.NewMem()
	f := openLogDirForInspect(t, fsys)
	l, err := f.Open(testPart, testTopic, LogOptions{Config: LogConfig{IndexInterval: 100, SegmentBytes: 1 << 20}})
	if err != nil {
		t.Fatal(err)
	}
	if err := l.SetLeaderEpoch(3); err != nil {
		t.Fatal(err)
	}
	for i := range 10 {
		if a := put(l, &Append{Batch: produced(7, 0, int32(i*3), 3, int64(1000+i)), Epoch: 3}); a.Err != nil {
			t.Fatal(a.Err)
		}
	}
	for _, b := range []batch.Batch{
		transacted(8, 0, 0, 2, 2000), batch.EndTxnMarker(model.Producer{ID: 8}, false, 1, 2001),
	} {
		if a := put(l, &Append{Batch: b, Epoch: 3}); a.Err != nil {
			t.Fatal(a.Err)
		}
	}
	if err := f.Close(9); err != nil {
		t.Fatal(err)
	}
	dir := testRoot + "/orders-3"
	segment := dir + "/00000000000000000000.log"
	if got := collect(t, format.InspectBatches(fsys, segment)); len(got) != 12 {
		t.Errorf("%d batches, want 12", len(got))
	}
	if n := len(collect(t, format.InspectIndex(fsys, dir+"/00000000000000000000.index", 0))); n < 3 {
		t.Errorf("%d entries in the index", n)
	}
	if n := len(collect(t, format.InspectTimes(fsys, dir+"/00000000000000000000.timeindex", 0))); n < 3 {
		t.Errorf("%d entries in the time index", n)
	}
	txns := collect(t, format.InspectTxns(fsys, dir+"/00000000000000000000.txnindex"))
	if len(txns) != 1 || txns[0].Producer != 8 || txns[0].First != 30 || txns[0].Last != 32 ||
		txns[0].StableOffset() != 33 {
		t.Errorf("aborted transactions: %+v", txns)
	}
	for err := range format.VerifyIndex(fsys, dir+"/00000000000000000000.index", segment, 0) {
		t.Error(err)
	}
	for err := range format.VerifyTimes(fsys, dir+"/00000000000000000000.timeindex", segment, 0) {
		t.Error(err)
	}
	for err := range format.VerifyTxns(fsys, dir+"/00000000000000000000.txnindex", segment) {
		t.Error(err)
	}
	producers := collect(t, format.InspectProducers(fsys, dir+"/00000000000000000033.snapshot"))
	if len(producers) != 2 || producers[0].LastSequence != 29 || producers[0].LastOffset != 29 ||
		producers[0].OffsetDelta != 2 || producers[1].CoordinatorEpoch != 1 {
		t.Errorf("producers: %+v", producers)
	}
	if e, err := format.InspectEpochs(fsys, dir+"/leader-epoch-checkpoint"); err != nil ||
		!slices.Equal(e, []format.EpochStart{{Epoch: 3}}) {
		t.Errorf("epochs: %v, %v", e, err)
	}
	if id, err := format.InspectTopicID(fsys, dir+"/partition.metadata"); err != nil || id != testTopic {
		t.Errorf("topic id: %v, %v", id, err)
	}
	if o, err := format.InspectOffsets(fsys, testRoot+"/recovery-point-offset-checkpoint"); err != nil ||
		!slices.Equal(o, []format.PartitionOffset{{TopicPartition: testPart, Offset: 33}}) {
		t.Errorf("recovery points: %v, %v", o, err)
	}
	if m, err := format.InspectMeta(fsys, testRoot+"/meta.properties"); err != nil || m.ClusterID != testCluster {
		t.Errorf("meta.properties: %v, %v", m, err)
	}
	if e, err := format.InspectClean(fsys, testRoot+"/.kafka_cleanshutdown"); err != nil || e != 9 {
		t.Errorf("clean shutdown: %v, %v", e, err)
	}
}

func openLogDirForInspect(t *testing.T, fsys vfs.FS) *LogDir {
	t.Helper()
	id := byte(0)
	f, err := OpenLogDir(LogDirConfig{
		FS:        fsys,
		Path:      testRoot,
		ClusterID: testCluster,
		NodeID:    1,
		NewID: func() model.UUID {
			id++
			return model.UUID{0: 1, 15: id}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func collect[E any](t *testing.T, seq func(func(E, error) bool)) (out []E) {
	t.Helper()
	for e, err := range seq {
		if err != nil {
			t.Error(err)
			continue
		}
		out = append(out, e)
	}
	return out
}

func TestOnlyAnAbortOfRecordsNeedsAnIndexEntry(t *testing.T) {
	fsys := vfs.NewMem()
	dir := openLogDir(t, fsys)
	l := openPart(t, dir, LogConfig{SegmentBytes: 1 << 20})
	end := func(id int64, commit bool) { lead(t, l, batch.EndTxnMarker(model.Producer{ID: id}, commit, 1, 2001)) }
	lead(t, l, transacted(8, 0, 0, 2, 2000))
	end(9, false) // a transaction without records
	end(8, false)
	end(8, false) // a repeated marker
	lead(t, l, transacted(8, 0, 2, 2, 2000))
	end(8, true)
	end(8, false) // a transaction without records after a commit
	closeLogDir(t, dir)
	base := partDir() + "/00000000000000000000"
	for err := range format.VerifyTxns(fsys, base+".txnindex", base+".log") {
		t.Error(err)
	}
	if got := slices.Collect(format.VerifyTxns(fsys, "/missing.txnindex", base+".log")); len(got) != 1 {
		t.Errorf("without the index: %v, want one missing entry", got)
	}
}
