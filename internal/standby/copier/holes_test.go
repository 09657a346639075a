package copier_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/standby/copier"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/wait"
)

type batches = []batch.Batch

// largeBytes is such that the first response of a source has only one batch of this size.
const largeBytes = 800_000

// large returns a batch of largeBytes with a key of its own.
func large(offset model.Offset) batch.Batch {
	return records(offset, fmt.Sprint(offset, strings.Repeat("x", largeBytes/2)))
}

func abortedTombstone(offset model.Offset, key string) batches {
	opts := batch.BuilderOptions{Base: offset, Producer: model.Producer{ID: 1}, Transactional: true}
	builder := batch.NewCodecs().NewBuilder(opts)
	builder.Add(timestamp, []byte(key), nil)
	b, err := builder.Build()
	if err != nil {
		panic(err)
	}
	return batches{b, marker(1, offset+1, false)}
}

// keepsTombstones has the configs of a compacted topic whose tombstones outlast a test.
func keepsTombstones() map[string]string { return map[string]string{"cleanup.policy": "compact"} }

// A breakingConn fails from some time on.
type breakingConn struct {
	net.Conn
	isBroken func() bool
}

func (c breakingConn) Write(p []byte) (int, error) {
	if c.isBroken() {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(p)
}

// copyUpTo starts copiers that cannot reach the present leader of the source once the mirror ends at an offset.
func (r *rig) copyUpTo(end model.Offset) {
	r.t.Helper()
	leader := r.src
	log := r.dst.leader().Log()
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		to := r.address.Load()
		conn, err := to.Net.Dialer(copierHost)(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		isBroken := func() bool { return to == leader && log.EndOffset() >= end }
		return breakingConn{countedConn{conn, &r.received}, isBroken}, nil
	}
	r.options = append(r.options, kgo.Dialer(dial))
	r.start()
	wait.Until(r.t, "a part of the copy", func() bool { return r.dst.leader().High() == end })
}

// elect replaces the source with one that has the same cluster ID, as if another replica led in the next epoch. That
// has some batches of the first epoch.
func (r *rig) elect(log ...batch.Batch) {
	r.t.Helper()
	former := r.src
	next := newSite(r.t, 1, former.Seed)
	next.mirror("elsewhere", mirror.NewTopic{Name: topic, SourceID: topicID, Partitions: 1, Configs: keepsTombstones()})
	next.write(log...)
	for next.leader().Role().Epoch <= former.leader().Role().Epoch {
		next.rewind(next.leader().High())
	}
	r.src = next
	r.address.Store(next)
	former.Net.Kill(copierHost)
}

// An interruption is what happens to the standby while the source elects another leader.
type interruption struct {
	restarts bool
	// saved is the end of the last checkpoint, or 0.
	saved model.Offset
	// hasNoEpochs makes the source one before Kafka 2.1.
	hasNoEpochs bool
}

// forEachInterruption runs a test with a function that copies the first log up to offset 6, and then elects a replica
// with the second.
func forEachInterruption(t *testing.T, test func(r *rig, elect func(before, after batches))) {
	for name, c := range map[string]interruption{
		"same leader":                    {},
		"new leader of a first copy":     {restarts: true},
		"new leader after a checkpoint":  {restarts: true, saved: 1},
		"new leader that lacks the last": {restarts: true, saved: 7},
		"no epochs":                      {hasNoEpochs: true},
		"new leader and no epochs":       {restarts: true, hasNoEpochs: true},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, keepsTombstones(), func(r *rig) {
				test(r, func(before, after batches) { r.interrupt(c, before, after) })
			})
		})
	}
}

func (r *rig) interrupt(c interruption, before, after batches) {
	if c.hasNoEpochs {
		versions := kversion.Stable()
		versions.SetMaxKeyVersion(kmsg.Metadata.Int16(), 6)
		versions.SetMaxKeyVersion(kmsg.Fetch.Int16(), 8)
		r.options = []kgo.Opt{kgo.MaxVersions(versions)}
	}
	if c.saved > 0 {
		r.saved.Store(&copier.Saved{End: c.saved, Time: time.Now(), Position: fetch.Position{Offset: int64(c.saved)}})
	}
	r.src.write(before...)
	r.copyUpTo(6)
	if c.restarts {
		r.stop()
	}
	r.elect(after...)
	if c.restarts {
		r.start()
	}
}

// around returns a log with some batches at the offsets up to 4, two large ones, and others from offset 7 on.
func around(early batches, late ...batch.Batch) batches {
	return slices.Concat(early, batches{large(5), large(6)}, late)
}

func TestCopyStopsIfTheSourceLosesTheRecordsThatItHadCompactedWith(t *testing.T) {
	other := records(0, "other")
	for name, c := range map[string]struct{ before, after batches }{
		"replaced": {around(batches{other}, records(9, "k")), around(batches{other, records(2, "k")})},
		"deleted":  {around(batches{other}, tombstone(9, "k")), around(batches{other, records(2, "k")})},
		"other records at those offsets": {
			around(batches{other}, records(9, "k")),
			around(batches{other, records(2, "k")}, records(7, "new")),
		},
		"replaced tombstone": {
			around(batches{records(0, "k")}, records(9, "k")),
			around(batches{records(0, "k"), tombstone(2, "k")}),
		},
	} {
		t.Run(name, func(t *testing.T) {
			forEachInterruption(t, func(r *rig, elect func(before, after batches)) {
				elect(c.before, c.after)
				r.src.write(records(20, "beyond the former end"))
				wait.Until(r.t, "the stop", func() bool {
					if report := r.report(); report.Validated && report.High >= report.ValidFrom {
						r.t.Fatalf("the copy can complete a checkpoint: %+v", report)
					}
					return r.dst.stored().Stop != nil
				})
				r.awaitStop(mirror.Truncated, model.NoOffset)
			})
		})
	}
}

func TestCopyGoesOnIfItsHolesAreRightForTheNewLeader(t *testing.T) {
	k := records(0, "k")
	for name, c := range map[string]struct{ before, after batches }{
		"clean election": {around(nil, records(9, "k")), around(batches{records(2, "k")}, records(9, "k"))},
		"loss of other records": {
			around(nil, records(7, "k"), records(9, "lost")),
			around(batches{records(2, "k")}, records(7, "k")),
		},
		"expired tombstone": {
			around(batches{k}, records(9, "lost")),
			around(batches{k, records(1, "gone"), tombstone(2, "gone")}),
		},
		"aborted tombstone": {
			around(batches{k}, records(9, "lost")),
			around(append(batches{k}, abortedTombstone(2, "k")...)),
		},
		"tombstone of a key that was written again": {
			around(batches{k}, records(7, "k"), records(9, "lost")),
			around(batches{k, tombstone(2, "k")}, records(7, "k")),
		},
	} {
		t.Run(name, func(t *testing.T) {
			forEachInterruption(t, func(r *rig, elect func(before, after batches)) {
				elect(c.before, c.after)
				if report := r.awaitCopy(); report.ValidFrom > report.High {
					r.t.Errorf("the copy cannot complete a checkpoint: %+v", report)
				}
			})
		})
	}
}

func TestTombstoneThatHasExpiredSinceTheLossIsFoundBeforeTheHoles(t *testing.T) {
	withRig(t, compacted(), func(r *rig) {
		r.src.write(around(batches{records(0, "k")}, records(9, "k"))...) // its tombstone was at offset 2
		r.saved.Store(&copier.Saved{End: 1, Time: time.Now(), Position: fetch.Position{Offset: 1}})
		r.copyUpTo(6)
		bubble.Elapse(time.Minute)
		r.elect(around(nil)...)
		r.awaitStop(mirror.Compacted, model.NoOffset)
	})
}

func TestHolesThatWereCopiedAgainBelowTheCheckpointAreCompared(t *testing.T) {
	withRig(t, keepsTombstones(), func(r *rig) {
		other := records(0, "other")
		r.dst.write(around(batches{other, records(2, "k")})...)
		next := r.dst.leader().Role().Epoch + 1
		r.saved.Store(&copier.Saved{End: 7, Time: time.Now(), Position: fetch.Position{Offset: 7}, NextEpoch: next})
		// The next leader lacks most of that, and copies it after the source has replaced the key.
		r.dst.rewind(1)
		r.dst.write(around(nil)...)
		r.elect(around(batches{other, records(2, "k")})...)
		r.start()
		r.awaitStop(mirror.Truncated, model.NoOffset)
	})
}

func TestCleanElectionReadsNoHoleAgain(t *testing.T) {
	for name, late := range map[string]batches{"idle": nil, "with later records": {records(10, "later")}} {
		t.Run(name, func(t *testing.T) {
			withRig(t, keepsTombstones(), func(r *rig) {
				log := around(nil, records(9, "k"))
				r.src.write(log...)
				r.copyUpTo(6)
				r.received.Store(0)
				r.elect(log...)
				r.src.write(late...)
				r.awaitCopy()
				r.wantReceivedBelow(3 * largeBytes / 2)
			})
		})
	}
}

func (r *rig) wantReceivedBelow(limit int64) {
	r.t.Helper()
	if got := r.received.Load(); got >= limit {
		r.t.Errorf("the copiers have received %d bytes, want fewer than %d", got, limit)
	}
}

func TestNewLeaderComparesOnlyHolesThatMayBeWrong(t *testing.T) {
	holes := around(nil, records(9, "k"))
	whole := batches{large(0), large(1), records(2, "k")}
	for name, c := range map[string]struct {
		configs    map[string]string
		log        batches
		saved      model.Offset
		sameLeader bool
	}{
		"holes before the checkpoint":   {configs: keepsTombstones(), log: holes, saved: 7},
		"the same leader at the source": {configs: keepsTombstones(), log: holes, sameLeader: true},
		"no holes":                      {configs: keepsTombstones(), log: whole},
		"not compacted":                 {log: holes},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, c.configs, func(r *rig) {
				r.src.write(c.log...)
				r.dst.write(c.log...)
				if c.saved > 0 {
					position := fetch.Position{Offset: int64(c.saved)}
					r.saved.Store(&copier.Saved{End: c.saved, Time: time.Now(), Position: position, NextEpoch: 1})
					r.dst.rewind(r.dst.leader().High()) // only to start an epoch
				}
				if !c.sameLeader {
					r.elect(c.log...)
				}
				r.start()
				r.awaitCopy()
				r.wantReceivedBelow(largeBytes / 2)
			})
		})
	}
}

func TestNewLeaderLooksForHolesOnlyBrieflyAndReportsWhatItKnows(t *testing.T) {
	for name, c := range map[string]struct {
		isBusy bool
		holes  copier.Holes
		takes  time.Duration
	}{
		"behind searches":         {holes: copier.HolesKnown},
		"behind other partitions": {isBusy: true, holes: copier.HolesUnknown, takes: 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, keepsTombstones(), func(r *rig) {
				r.dst.write(records(0, "k"))
				r.create()
				start := time.Now()
				before, after := r.copiers[1].Narrow(r.dst.Context(), mirror.Standby{Name: standby}, c.isBusy)
				if took := time.Since(start); took != c.takes {
					r.t.Errorf("it has taken %v, want %v", took, c.takes)
				}
				if before.Holes != copier.HolesPending || after.Holes != c.holes || after.Unbounded != c.isBusy {
					r.t.Errorf("the report is first %+v, and then %+v", before, after)
				}
			})
		})
	}
}

func TestAdoptedLogIsNotComparedBecauseOfItsOwnHoles(t *testing.T) {
	for name, c := range map[string]struct {
		copied   batches
		restarts bool
	}{
		"first leader":    {},
		"later leader":    {copied: batches{records(10, "copied")}},
		"after a restart": {restarts: true},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, keepsTombstones(), func(r *rig) {
				log := around(nil, records(9, "k"))
				r.elect(slices.Concat(log, c.copied)...)
				r.dst.write(log...)
				r.adopt(10)
				r.dst.write(c.copied...)
				if c.restarts {
					r.dst.Stop(r.dst.Nodes[0])
					r.dst.Start(r.dst.Nodes[0])
				}
				r.start()
				r.awaitCopy()
				r.wantReceivedBelow(largeBytes / 2)
			})
		})
	}
}

func TestHolesThatWereCopiedIntoAnAdoptedLogAreCompared(t *testing.T) {
	for name, resyncs := range map[string]bool{"later leader": false, "after a resync": true} {
		t.Run(name, func(t *testing.T) {
			withRig(t, keepsTombstones(), func(r *rig) {
				r.elect(records(0, "own"), records(1, "k"), records(2, "other"))
				r.dst.write(records(0, "own"))
				r.adopt(1)
				r.dst.write(records(2, "other"))
				if resyncs {
					r.dst.rewind(3)
				}
				r.start()
				r.awaitStop(mirror.Truncated, model.NoOffset)
			})
		})
	}
}

// adopt promotes the mirror, and makes it one again. It waits until the order is removed, which can precede the start
// of the copier in a cluster that had no standby.
func (r *rig) adopt(end model.Offset) {
	handover := mirror.Handover{End: end, Stable: end, Next: end}
	promoted := mirror.PromotedTopic{ID: topicID, Partitions: []mirror.Handover{handover}}
	r.dst.change(mirror.Change{Promote: &mirror.Promotion{Topics: []mirror.PromotedTopic{promoted}}})
	wait.Until(r.t, "the end of the promotion", func() bool { return r.dst.stored().Rewind == nil })
	r.dst.change(mirror.Change{ReadOnly: []model.UUID{topicID}})
	at := mirror.PartitionEpoch{TopicIDPartition: first, LeaderEpoch: model.NoEpoch}
	rewind := mirror.PartitionRewind{PartitionEpoch: at, Offset: end}
	r.dst.change(mirror.Change{Adopt: []model.UUID{topicID}, Rewinds: []mirror.PartitionRewind{rewind}})
	wait.Until(r.t, "the end of the order", func() bool { return r.dst.stored().Rewind == nil })
}
