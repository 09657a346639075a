package restore_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/memstore"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/tier/point"
	"ottla.dev/ottla/internal/tier/restore"
)

// splitPieces gives each batch of the newest point a piece of its own, so that little data behaves like much.
func splitPieces(c *tiertest.Cluster) {
	ctx := c.Context()
	r := newestReader(c)
	p := r.Point
	var all []point.Partition
	for part := range r.Partitions(ctx) {
		var pieces []point.Piece
		next := part.Start
		for b := range r.Batches(ctx, part) {
			name := point.Object(fmt.Sprintf("%s/%s.%d.batches", p.ID, part.Name(), next))
			extent := must(point.Write(ctx, c.Store, p.Cluster, name, b))
			pieces = append(pieces, point.Piece{Start: next, End: b.NextOffset(), Extent: extent})
			next = b.NextOffset()
		}
		part.Pieces = pieces
		all = append(all, part)
	}
	list := must(point.EncodePart(all))
	p.Parts = []point.Extent{must(point.Write(ctx, c.Store, p.Cluster, point.Object(p.ID+"/split"), list))}
	check(c.T, point.Commit(ctx, c.Store, p))
}

const manyRecords = 600

// withManyPieces returns a running node whose point has one partition t-0 of many pieces.
func withManyPieces(t *testing.T) *tiertest.Cluster {
	c := tiertest.Start(t, 1, nil)
	c.CreateTopic("t", 1, tiertest.Props{"internal.segment.bytes": "65536"})
	c.Produce("t", 0, 0, manyRecords)
	backUp(c)
	splitPieces(c)
	return c
}

// atShare returns a Progress that calls do once, when a share of the work is done.
func atShare(share float64, do func()) restore.Progress {
	called := false
	return func(done, total int64) {
		if !called && float64(done) >= share*float64(total) {
			called = true
			do()
		}
	}
}

func wantAtMostAFifthRead(c *tiertest.Cluster, run func()) {
	c.T.Helper()
	total := newestReader(c).Point.Bytes
	before := c.Store.Counts().BytesGot
	run()
	if read := c.Store.Counts().BytesGot - before; read > total/5 {
		c.T.Errorf("the second run read %d of %d bytes", read, total)
	}
}

func TestRestoreDuringAShortOutage(t *testing.T) {
	for name, rule := range map[string]memstore.Rule{
		"errors":           {Err: memstore.ErrDown},
		"broken transfers": {Op: memstore.OpGet, Err: memstore.ErrDown, InBody: true},
		"silence":          {Stall: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := replace(withManyPieces(t), 1, nil)
				outage := func() { time.AfterFunc(3*time.Minute, c.Store.Inject(rule)) }
				var waits atomic.Int64
				req := request(c, c.Nodes[0])
				req.Store = restore.Retrying(c.Store, time.Hour, func(error) { waits.Add(1) })
				outage()
				must(must(restore.Claim(t.Context(), req)).Execute(t.Context(), atShare(0.9, outage)))
				if waits.Load() == 0 {
					t.Error("no wait was reported")
				}
				c.Start(c.Nodes...)
				c.Expect("t", 0, 0, manyRecords)

				must(newCopier(c, "t").run(t.Context(), false, atShare(0.5, outage)))
				c.Expect("copy", 0, 0, manyRecords)
			})
		})
	}
}

func TestOutageIsNotDamage(t *testing.T) {
	for name, cause := range map[string]error{
		"down":        memstore.ErrDown,
		"denied":      objstore.Permanent(errors.New("denied")),
		"not mounted": objstore.ErrNotFound,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := replace(withManyPieces(t), 1, nil)
				req := request(c, c.Nodes[0])
				req.SkipDamaged = true
				fail := atShare(0.9, func() { c.Store.Inject(memstore.Rule{Err: cause}) })
				result, err := must(restore.Claim(t.Context(), req)).Execute(t.Context(), fail)
				if err == nil || errors.Is(err, point.ErrCorrupt) || len(result.Damage) > 0 {
					t.Fatalf("got the error %v and the damage %v", err, result.Damage)
				}
				c.Store.Heal()
				wantAtMostAFifthRead(c, func() { must(prepare(c, c.Nodes[0])) })
				c.Start(c.Nodes...)
				c.Expect("t", 0, 0, manyRecords)
			})
		})
	}
}

func TestRestoreKilledAt90PercentCopiesAtMostAFifthAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := withManyPieces(t)
		c := beside(old, 1)
		n := c.Nodes[0]
		ctx, cancel := context.WithCancel(t.Context())
		first := must(restore.Claim(ctx, request(c, n)))
		_, err := first.Execute(ctx, atShare(0.9, func() {
			n.Disk = afterKill(t, n.Disk)
			cancel()
		}))
		wantError(t, err, "canceled")
		time.Sleep(time.Minute)
		backUp(old) // a later point does not make the restore start over

		wantAtMostAFifthRead(c, func() {
			if second := must(prepare(c, n)); second.Cluster != first.Cluster || *second.Leap != *first.Leap {
				t.Errorf("the runs restored %+v and %+v", first.Agreement, second.Agreement)
			}
		})
		c.Start(n)
		c.Expect("t", 0, 0, manyRecords)
	})
}

func TestCopyInterruptedAt90PercentCopiesAtMostAFifthAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := withManyPieces(t)
		job := newCopier(c, "t")
		ctx, cancel := context.WithCancel(t.Context())
		_, err := job.run(ctx, false, atShare(0.9, cancel))
		wantError(t, err, "canceled")
		wantAtMostAFifthRead(c, func() { must(job.run(t.Context(), false, nil)) })
		c.Expect("copy", 0, 0, manyRecords)
	})
}

func TestCopyDoesNotResumeAfterAProducersRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := withManyPieces(t)
		job := newCopier(c, "t")
		ctx, cancel := context.WithCancel(t.Context())
		_, err := job.run(ctx, false, atShare(0.5, cancel))
		wantError(t, err, "canceled")
		for range 4 { // one of these ends where a restored batch does
			produceEach(c, c.Client(), "copy", "foreign")
			_, err = job.run(t.Context(), false, nil)
			wantError(t, err, "a producer has written")
		}
	})
}

// withMixedTransactions returns a running node whose topic t has interleaved transactions, some of them open. The
// values of those that are not committed are "hidden".
func withMixedTransactions(t *testing.T, random *rand.Rand) *tiertest.Cluster {
	c := tiertest.Start(t, 1, nil)
	c.CreateTopic("t", 1, tiertest.Props{"internal.segment.bytes": "1024"})
	commitOffset(c, "readers", "t", 0)
	plain := c.Client()
	for range 8 {
		kept := begin(c, fmt.Sprint("kept", random.IntN(2)), "kept", "t")
		hidden := begin(c, "hidden", "hidden", "t")
		for range random.IntN(4) {
			produceEach(c, plain, "t", "plain")
		}
		check(t, hidden.EndTransaction(c.Context(), kgo.TryAbort))
		check(t, hidden.BeginTransaction())
		produceEach(c, hidden, "t", "kept")
		check(t, clienttest.End(c.Context(), kept, kgo.TryCommit))
		check(t, clienttest.End(c.Context(), hidden, kgo.TryCommit))
		time.Sleep(time.Second) // for the markers
	}
	begin(c, "open", "hidden", "t")
	backUp(c)
	splitPieces(c)
	return c
}

func TestPowerFailuresAndDamageLeaveEqualReplicas(t *testing.T) {
	for seed := range uint64(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { restoreThroughPowerFailures(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func restoreThroughPowerFailures(t *testing.T, random *rand.Rand) {
	old := withMixedTransactions(t, random)
	before := committed(old, "t")
	c := replace(old, 2, nil)
	for _, key := range c.ObjectKeys() {
		if strings.Contains(key, "/t-0.") && random.IntN(12) == 0 {
			c.Store.Drop(key)
		}
	}
	n := c.Nodes[0]
	shares := []float64{0.3, 0.5, 0.7, 0.8}
	for _, share := range shares {
		ctx, cancel := context.WithCancel(t.Context())
		_, err := must(restore.Claim(ctx, request(c, n))).Execute(ctx, atShare(share, func() {
			n.Disk = n.Disk.CrashClone(random)
			cancel()
		}))
		if !errors.Is(err, context.Canceled) {
			lossesOf(t, err)
		}
	}
	must(prepare(c, n, skipDamaged))
	must(prepare(c, c.Nodes[1], skipDamaged))
	wantEqualLogs(c)
	c.Start(c.Nodes...)

	job := newCopier(c, "t")
	for _, share := range shares {
		ctx, cancel := context.WithCancel(t.Context())
		if _, err := job.run(ctx, true, atShare(share, cancel)); !errors.Is(err, context.Canceled) {
			check(t, err)
		}
	}
	damage := must(job.run(t.Context(), true, nil))
	if verified := must(restore.Verify(c.Context(), newestReader(c), nil)); !slices.Equal(damage, verified) {
		t.Errorf("the copy found %v, and the verification %v", damage, verified)
	}
	after := committed(c, "t")
	expect(c, "copy", after...)
	for _, line := range after {
		if !slices.Contains(before, line) {
			t.Errorf("the record %q has become visible", line)
		}
	}
	for _, line := range before {
		offset := model.Offset(must(strconv.Atoi(strings.Fields(line)[0])))
		listed := slices.ContainsFunc(damage, func(d point.Damage) bool { return d.Start <= offset && offset < d.End })
		if !listed && !slices.Contains(after, line) {
			t.Errorf("the record %q is lost, but not listed", line)
		}
	}
}

// afterKill returns a disk with all that has been written so far, as a killed process leaves it.
func afterKill(t *testing.T, disk *vfs.Mem) *vfs.Mem {
	left := vfs.NewMem()
	for dirs := []string{"/"}; len(dirs) > 0; dirs = dirs[1:] {
		for _, entry := range must(disk.ReadDir(dirs[0])) {
			name := path.Join(dirs[0], entry.Name())
			if entry.IsDir() {
				check(t, errors.Join(left.Mkdir(name, 0o755), left.SyncDir(dirs[0])))
				dirs = append(dirs, name)
			} else if data, err := vfs.ReadFile(disk, name, 1<<30); err == nil { // a temporary file may be gone
				check(t, vfs.WriteFileSync(left, name, data, 0o644))
			}
		}
	}
	return left
}

func TestPowerFailureLeavesNoHoleInACompactedLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const records = 6
		old := tiertest.Start(t, 1, nil)
		old.CreateTopic("t", 1, tiertest.Props{"cleanup.policy": "compact", "internal.segment.bytes": "1100"})
		client := old.Client()
		for i := range records {
			record := &kgo.Record{Topic: "t", Key: fmt.Append(nil, i), Value: []byte(tiertest.Value(i))}
			check(t, client.ProduceSync(old.Context(), record).FirstErr())
		}
		backUp(old)
		for seed := range uint64(40) {
			c := replace(old, 1, nil)
			n := c.Nodes[0]
			ctx, cancel := context.WithCancel(t.Context())
			_, _ = must(restore.Claim(ctx, request(c, n))).Execute(ctx, atShare(1, func() {
				n.Disk = n.Disk.CrashClone(rand.New(rand.NewPCG(seed, 0)))
				cancel()
			}))
			revive(c)
			c.Expect("t", 0, 0, records)
			n.Kill()
		}
	})
}
