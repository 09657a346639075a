package tier_test

import (
	"bytes"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/status"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memstore"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/tier/point"
	"ottla.dev/ottla/internal/tier/segment"
)

// keptRecords is enough for an index object.
const keptRecords = 130

// withLocalCopies runs a test on a partition whose uploaded records are still on the disks.
func withLocalCopies(t *testing.T, nodes int, test func(*testing.T, uploads)) {
	configs := tiertest.Props{"local.retention.bytes": "-2", "internal.segment.bytes": "4096"}
	withUploads(t, nodes, nil, configs, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, keptRecords)
		u.await("the uploads", func(s status.Partition) bool { return s.PendingBytes <= 4096 })
		test(t, u)
	})
}

func (u uploads) resize(key string, by int) {
	data, _ := u.Store.Bytes(key)
	u.Store.Set(key, append(bytes.Clone(data), 0)[:len(data)+by])
}

func (u uploads) deleteRecords(to int64) {
	var offsets kadm.Offsets
	offsets.AddOffset("t", 0, to, -1)
	if resp, err := u.Admin().DeleteRecords(u.Context(), offsets); err != nil || resp.Error() != nil {
		u.T.Fatal(resp, err)
	}
}

// objectFaults returns the ways in which objects get lost. All leave the records from offset 1 on.
func objectFaults() map[string]func(uploads) {
	const indexed = 20 // an index object lists this segment
	return map[string]func(uploads){
		"no log":     func(u uploads) { u.Store.Drop(u.objects(segment.LogSuffix)[1]) },
		"no meta":    func(u uploads) { u.Store.Drop(u.objects(segment.MetaSuffix)[indexed]) },
		"no index":   func(u uploads) { u.Store.Drop(u.objects(segment.IndexSuffix)[0]) },
		"nothing":    func(u uploads) { u.Store.Drop(u.ObjectKeys()...) },
		"short log":  func(u uploads) { u.resize(u.objects(segment.LogSuffix)[1], -1) },
		"short meta": func(u uploads) { u.resize(u.objects(segment.MetaSuffix)[1], -1) },
		"long and locked log": func(u uploads) {
			key := u.objects(segment.LogSuffix)[indexed]
			u.Store.Set(key, make([]byte, 5000))
			u.Store.Inject(memstore.Rule{Op: memstore.OpPut, Contains: key, Err: objstore.ErrLocked})
		},
		"partly deleted log": func(u uploads) {
			u.deleteRecords(1)
			u.Store.Drop(u.objects(segment.LogSuffix)[0])
		},
	}
}

// dropLocalCopies waits until local retention has left each replica its active segment.
func (u uploads) dropLocalCopies() {
	u.configure(tiertest.Props{"local.retention.bytes": "1"})
	for _, n := range u.Nodes {
		wait.Until(u.T, "local retention", func() bool { return len(localSegments(u.T, n)) == 1 })
	}
}

// contentFaults returns the faults that only reading the records shows.
func contentFaults() map[string]func(uploads) {
	return map[string]func(uploads){
		"flipped bit": func(u uploads) { u.Store.Corrupt(u.objects(segment.LogSuffix)[1], 100) },
		"flipped bit in a locked log": func(u uploads) {
			key := u.objects(segment.LogSuffix)[20]
			u.Store.Corrupt(key, 7) // in the base offset, which the batch's own CRC omits
			u.Store.Inject(memstore.Rule{Op: memstore.OpPut, Contains: key, Err: objstore.ErrLocked})
		},
		"flipped bit and no meta": func(u uploads) {
			u.Store.Corrupt(u.objects(segment.LogSuffix)[1], 100)
			u.Store.Drop(u.objects(segment.MetaSuffix)[1])
		},
		"objects of another segment": func(u uploads) {
			for _, suffix := range []string{segment.LogSuffix, segment.MetaSuffix} {
				other, _ := u.Store.Bytes(u.objects(suffix)[2])
				u.Store.Set(u.objects(suffix)[1], other)
			}
		},
	}
}

func TestReplicasShareOneReadOfEachSegment(t *testing.T) {
	withLocalCopies(t, 3, func(t *testing.T, u uploads) {
		const replicas = 3
		var logs, others int64
		for _, key := range u.ObjectKeys() {
			data, _ := u.Store.Bytes(key)
			if strings.HasSuffix(key, segment.LogSuffix) {
				logs += int64(len(data))
			} else {
				others += int64(len(data))
			}
		}
		u.Store.Inject(memstore.Rule{Op: memstore.OpGet, Contains: segment.LogSuffix, Delay: 50 * time.Millisecond})
		before := u.Store.Counts().BytesGot
		u.dropLocalCopies()
		if got := u.Store.Counts().BytesGot - before; got < logs || got > logs+replicas*others {
			t.Errorf("read %d bytes, for %d of records and %d of other objects", got, logs, others)
		}
	})
}

func TestTheLastCopyStaysWhileTheStoreCorruptsIt(t *testing.T) {
	withLocalCopies(t, 1, func(t *testing.T, u uploads) {
		key := u.objects(segment.LogSuffix)[1]
		u.Store.Corrupt(key, 100)
		corrupt, _ := u.Store.Bytes(key)
		u.Store.Inject(memstore.Rule{Op: memstore.OpStat, Contains: key, Delay: time.Second})
		u.configure(tiertest.Props{"local.retention.bytes": "1"})
		for range 100 {
			bubble.Elapse(300 * time.Millisecond)
			u.Store.Set(key, corrupt)
		}
		entry, _ := segment.EntryKey(key)
		if name, _ := segment.ParseKey(entry); u.status().LocalStart != int64(name.Start) {
			t.Errorf("got %+v, want the local records from offset %d on", u.status(), name.Start)
		}
		u.dropLocalCopies()
		u.Expect("t", 0, 0, keptRecords)
	})
}

func TestTheLastCopyIsUploadedBeforeItIsDeleted(t *testing.T) {
	faults := objectFaults()
	maps.Copy(faults, contentFaults())
	for name, damage := range faults {
		t.Run(name, func(t *testing.T) {
			withLocalCopies(t, 2, func(t *testing.T, u uploads) {
				damage(u)
				u.dropLocalCopies()
				bubble.Elapse(3 * time.Minute) // for a sweep
				if got := u.check(); got.MissingCount > 0 {
					t.Fatalf("got %+v", got)
				}
				u.Expect("t", 0, 1, keptRecords)
			})
		})
	}
}

func TestLastCopyDeletedAfterDoctor(t *testing.T) {
	withLocalCopies(t, 1, func(t *testing.T, u uploads) {
		u.Store.Drop(u.objects(segment.LogSuffix)[1])
		heal := u.Store.Inject(memstore.Rule{Op: memstore.OpPut, Contains: segment.LogSuffix, Err: objstore.ErrDenied})
		lost := u.check().Missing[0]
		u.configure(tiertest.Props{"local.retention.bytes": "1"})
		bubble.Elapse(2 * time.Minute)
		if s := u.status(); s.LocalStart != lost.Start || u.gauge("ottla_node_conditions", "uploads_stalled") == 0 {
			t.Errorf("got %+v, want a condition and the local records from offset %d on", s, lost.Start)
		}
		heal()
		u.dropLocalCopies()
		u.Expect("t", 0, 0, keptRecords)
		wait.Until(t, "health", func() bool { return u.gauge("ottla_node_conditions", "") == 0 })
	})
}

func TestAFollowerUploadsWhatTheLeaderLacks(t *testing.T) {
	for name, trigger := range map[string]func(uploads){
		"local retention": uploads.dropLocalCopies,
		"doctor": func(u uploads) {
			for _, n := range u.Nodes {
				to := u.client.Broker(int(n.ID))
				if _, err := operation.Call[struct{}](u.Context(), to, status.Check, status.Request{}); err != nil {
					u.T.Fatal(err)
				}
			}
			bubble.Elapse(5 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withLocalCopies(t, 3, func(_ *testing.T, u uploads) {
				u.elect(u.shortenFollowers()[0])
				u.status()
				bubble.Elapse(5 * time.Second)
				u.Store.Drop(u.objects(segment.LogSuffix)[1], u.objects(segment.MetaSuffix)[1])
				trigger(u)
				u.Expect("t", 0, 0, keptRecords)
			})
		})
	}
}

func TestAReplicaWithOtherSegmentsUploadsTheSameBytes(t *testing.T) {
	for _, segmentBytes := range []string{"7000", "1000000"} {
		props := tiertest.Props{"follower.fetch.last.tiered.offset.enable": "false"}
		withUploads(t, 3, props, tiertest.Props{"local.retention.bytes": "-2"}, func(t *testing.T, u uploads) {
			u.Produce("t", 0, 0, 100)
			awaitUploadsTo(u.Cluster, 80)
			u.configure(tiertest.Props{"internal.segment.bytes": segmentBytes})
			n := u.Leader("t", 0)
			u.Stop(n)
			n.Disk = vfs.NewMem()
			u.Start(n)
			bubble.Elapse(time.Minute)
			moveTo(u.Cluster, n)
			u.status()
			key := u.objects(segment.LogSuffix)[1]
			want, _ := u.Store.Bytes(key)
			u.Store.Drop(key)
			u.check()
			wait.Until(t, "the object", func() bool {
				got, _ := u.Store.Bytes(key)
				return bytes.Equal(got, want)
			})
		})
	}
}

func (u uploads) backup() backupop.Point {
	u.T.Helper()
	p, err := backupop.Run(u.Context(), u.client, nil)
	if err != nil {
		u.T.Fatal(err)
	}
	return p
}

func (u uploads) verifyNewestPoint() error {
	points, err := point.List(u.Context(), u.Store)
	if err != nil {
		return err
	}
	r, err := point.NewReader(u.Store, points[0], "")
	if err != nil {
		return err
	}
	return r.Verify(u.Context(), nil)
}

func TestBackupWithoutItsTieredObjects(t *testing.T) {
	for name, damage := range objectFaults() {
		t.Run(name, func(t *testing.T) {
			withLocalCopies(t, 1, func(t *testing.T, u uploads) {
				u.backup()
				damage(u)
				p := u.backup()
				if err := u.verifyNewestPoint(); err != nil || p.LostSegments > 0 {
					t.Errorf("%+v: %v", p, err)
				}
			})
		})
	}
}

// The repair takes longer than a backup may go without progress.
func TestBackupOutlastsASlowRepair(t *testing.T) {
	for name, before := range map[string]func(uploads){
		"its own": func(uploads) {},
		"of local retention": func(u uploads) {
			u.configure(tiertest.Props{"local.retention.bytes": "1"})
			wait.Until(u.T, "the repair starts", func() bool { return len(u.objects(segment.LogSuffix)) > 0 })
		},
	} {
		t.Run(name, func(t *testing.T) {
			withLocalCopies(t, 1, func(t *testing.T, u uploads) {
				u.Store.Drop(u.objects(segment.LogSuffix)...)
				u.Store.Inject(memstore.Rule{Op: memstore.OpPut, Contains: segment.LogSuffix, Delay: 15 * time.Second})
				before(u)
				p, err := backupop.Run(t.Context(), u.Client(), nil)
				if err != nil || p.LostSegments > 0 {
					t.Fatalf("%+v: %v", p, err)
				}
				if err := u.verifyNewestPoint(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestASegmentThatIsGoneForGoodDoesNotStopBackups(t *testing.T) {
	withLocalCopies(t, 1, func(t *testing.T, u uploads) {
		u.dropLocalCopies()
		u.Store.Drop(u.objects(segment.LogSuffix)[0])
		if p := u.backup(); p.LostSegments != 1 || !strings.Contains(p.Loss(), "t-0, offsets 0 to") {
			t.Errorf("got %+v", p)
		}
		for _, kind := range []string{"remote_data_lost", "backup_failing"} {
			if u.gauge("ottla_node_conditions", kind) == 0 {
				t.Errorf("there is no condition %s", kind)
			}
		}
		u.deleteRecords(10)
		if p := u.backup(); p.LostSegments > 0 || u.gauge("ottla_node_conditions", "") > 0 {
			t.Errorf("after giving the records up: a condition, or a loss in %+v", p)
		}
	})
}

func TestAVanishedStoreShowsBeforeTheNextBackup(t *testing.T) {
	withUploads(t, 1, tiertest.Props{"ottla.backup.interval.ms": "86400000"}, nil, func(t *testing.T, u uploads) {
		expect := func(when string, want float64) {
			bubble.Elapse(30 * time.Second)
			if got := u.gauge("ottla_node_conditions", "backup_failing"); got != want {
				t.Errorf("%s: %v conditions", when, got)
			}
		}
		expect("at first", 0)
		up := u.Store.Down()
		expect("with the store down", 1)
		up()
		expect("after the outage", 0)
		u.Store.Drop(u.ObjectKeys()...)
		expect("with an empty store", 1)
		u.backup()
		expect("after a backup", 0)
	})
}

func TestDoctorMissesARightOfTheBucket(t *testing.T) {
	withUploads(t, 1, nil, nil, func(t *testing.T, u uploads) {
		u.Store.Inject(memstore.Rule{Op: memstore.OpAbort | memstore.OpDelete, Err: objstore.ErrDenied})
		if got := u.check(); got.ProbeError != "" || got.UploadsError == "" || got.DeleteError == "" {
			t.Errorf("got %+v", got)
		}
	})
}

func TestTieringOnALockedBucket(t *testing.T) {
	withUploads(t, 1, nil, nil, func(t *testing.T, u uploads) {
		unlock := u.Store.Inject(memstore.Rule{Op: memstore.OpDelete, Err: objstore.ErrLocked})
		u.Produce("t", 0, 0, 50)
		u.drained()
		u.deleteRecords(50)
		bubble.Elapse(3 * time.Minute)
		if got := u.check(); got.ProbeError+got.DeleteError+u.status().Error != "" {
			t.Errorf("got %+v and %+v", got, u.status())
		}
		unlock()
		bubble.Elapse(50 * time.Minute) // for the regular sweep
		if left := u.objects(segment.LogSuffix); len(left) > 0 {
			t.Errorf("%v have outlasted the lock", left)
		}
	})
}
