// Package divergence decides which log is right when a follower has records that its leader lacks.
//
// Say all nodes lose power, and one returns from an older snapshot of its virtual machine. Its log ends at 300, and it
// is elected because it starts first. A follower that has 600 acknowledged records would now truncate the rest, which
// is called its tail.
//
// A follower therefore asks before it truncates, unless it is in the ISR: the leader then came from the same ISR, which
// a broker leaves whenever it restarts. The leader judges the tail (replication.Judge), and may give up its role
// (leader.go). If the follower does truncate, it first sets the tail aside.
//
// The work runs in the background while the fetcher pauses the partition. Each of the fetcher's retries starts another
// attempt, so this file has no retry loop.
//
// To run the main tests of this package:
//
//	go test ./internal/test/sim ./internal/tier
package divergence

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/broker/rewind"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/succession"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// tailsAtOnce is how many tails are examined at a time.
const tailsAtOnce = 16

// ErrTailKept pauses the fetches of a partition whose tail may not be truncated yet.
var ErrTailKept = errors.New("the log has records that the leader lacks, and may not be truncated yet")

// Replica is what this package needs of a replica.
type Replica interface {
	replica.Replica

	// Lead returns the role, and an error unless the replica leads in the epoch.
	Lead(epoch model.Epoch) (*replica.Role, error)
	// MinInsync returns how many replicas must be in sync in a role.
	MinInsync(r *replica.Role) int
	// HistoryIncomplete reports whether the replica has lost records that other replicas may have.
	HistoryIncomplete() bool

	// Judge returns a leader's verdict on a follower's tail. If the leader must resign and the follower is ready, it
	// also stops the high watermark for the rest of the epoch, and acknowledges no write in between.
	Judge(role *replica.Role, tail replication.Tail, ready bool) (replication.Verdict, error)
}

// Guard keeps this node's followers from truncating committed records.
type Guard struct {
	replica.Env

	rewinder *rewind.Rewinder
	hosted   func(model.TopicIDPartition) (Replica, bool)
	slots    chan struct{} // a semaphore with the capacity tailsAtOnce

	mu    sync.Mutex
	cases map[Replica]tailCase
}

// NewGuard returns a broker's Guard. hosted finds the broker's replicas.
func NewGuard(env replica.Env, rewinder *rewind.Rewinder, hosted func(model.TopicIDPartition) (Replica, bool)) *Guard {
	return &Guard{
		Env:      env,
		rewinder: rewinder,
		hosted:   hosted,
		slots:    make(chan struct{}, tailsAtOnce),
		cases:    make(map[Replica]tailCase),
	}
}

// tailCase is what the latest examination of a replica's tail has found.
type tailCase struct {
	tail  replication.Tail
	epoch model.Epoch // the leader epoch of the examination

	running  bool
	cleared  bool // the tail may be truncated in that epoch
	conflict bool
}

// MayTruncate reports whether a follower in a leader epoch may now truncate a tail. If not, it starts to examine the
// tail, and the fetcher must ask again later.
func (g *Guard) MayTruncate(p Replica, epoch model.Epoch, tail replication.Tail) bool {
	role := p.Role()
	if tail.From >= tail.End || role.Epoch == epoch && slices.Contains(role.ISR, p.Self()) && !tail.Committed() {
		return true
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	c := g.cases[p]
	switch {
	case c.running || role.Epoch != epoch || g.Ctx.Err() != nil:
	case c.cleared && c.epoch == epoch && c.tail.From == tail.From && c.tail.End == tail.End:
		delete(g.cases, p)
		return true
	default:
		c.running = true
		g.cases[p] = c
		g.Tasks.Go(func() { g.run(p, role, tail, c) })
	}
	return false
}

// TailFrom describes the local log's records from an offset on.
func TailFrom(p Replica, from model.Offset) replication.Tail {
	log := p.Log()
	tail := replication.Tail{From: from, End: log.EndOffset(), High: p.High(), CannotLead: replica.Damaged(p)}
	tail.EpochBefore, _ = log.EpochOf(from - 1)
	tail.LastEpoch = replica.LastRecordEpoch(log)
	// Offsets below the log's start have no records to keep.
	if log.StartOffset() >= tail.End {
		tail.End = from
	}
	return tail
}

// run examines a tail once, and stores the result. before is the previous result.
func (g *Guard) run(p Replica, role *replica.Role, tail replication.Tail, before tailCase) {
	select {
	case g.slots <- struct{}{}:
		defer func() { <-g.slots }()
	case <-g.Ctx.Done():
		return
	}
	verdict, err := g.examine(p, role, tail)
	c := tailCase{tail: tail, epoch: role.Epoch}
	switch {
	case err != nil:
		g.Logger.Debug("cannot examine the end of the log; retrying", "partition", p.Name().String(), "error", err)
		c.conflict = before.conflict
	case verdict == replication.Conflict:
		c.conflict = true
	default:
		c.cleared = verdict != replication.Yield
	}
	if c.conflict && !before.conflict {
		why := fmt.Sprintf("broker %d has other records at these offsets", role.Leader)
		p.Log().Record(destructive.TruncationRefused.Because(why), tail.From, tail.End, 0)
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	g.cases[p] = c
}

// examine gets the verdict on a tail, and sets the tail aside if it is to be truncated.
func (g *Guard) examine(p Replica, role *replica.Role, tail replication.Tail) (replication.Verdict, error) {
	verdict := replication.Uncommitted
	why := "their loss was accepted, or the cluster is being upgraded"
	if !g.LossAccepted(p, g.Cluster.Image(), tail.LastEpoch) {
		var err error
		if verdict, err = g.askLeader(p, role, tail); err != nil {
			return "", err
		}
		why = "the leader lacks them"
	}
	switch verdict {
	case replication.Uncommitted:
		return verdict, SetAsideIfRoom(p.Log(), tail.From, tail.End, why)
	case replication.Doubtful:
		return verdict, p.Log().Repair().SetAside(tail.From, tail.End, "the leader lacks them, and has restarted")
	case replication.Yield, replication.Conflict:
		return verdict, nil
	}
	return "", fmt.Errorf("unknown verdict %q", verdict)
}

// SetAsideIfRoom sets records aside that the cluster has given up. A full disk is no error, because a replica that is
// in sync is worth more than their copy.
func SetAsideIfRoom(log *storage.Log, from, end model.Offset, why string) error {
	if err := log.Repair().SetAside(from, end, why); !errors.Is(err, storage.ErrFull) {
		return err
	}
	return nil
}

// LossAccepted reports whether an unclean election, an accepted loss or a rewind has given up the records that the
// leader lacks, up to and including a leader epoch.
func (g *Guard) LossAccepted(p Replica, img *image.Image, last model.Epoch) bool {
	// Apache Kafka's controllers store no orders, so any election may have been unclean.
	if !defaults.Adopted(img) {
		return true
	}
	// After a rewind, a standby's leader may have emptied its log to copy it from the source cluster again.
	if p.IsMirror() && g.rewinder.AppliedAfter(p, last) {
		return true
	}
	// A follower has its leader's skips by the time it fetches.
	later := func(s storage.Skip) bool { return s.Accepted() && s.Epoch >= last }
	return succession.Ordered(img, p.ID()) > last || slices.ContainsFunc(p.Log().Repair().Skips(), later)
}

// askLeader returns the leader's verdict on a tail.
func (g *Guard) askLeader(p Replica, role *replica.Role, tail replication.Tail) (replication.Verdict, error) {
	// The order of this epoch's election may be in the image that is still being applied.
	if part, ok := p.Assignment(); !ok || part.LeaderEpoch != role.Epoch {
		return "", fmt.Errorf("the metadata of leader epoch %d is not applied yet", role.Epoch)
	}
	log := p.Log()
	req := tailRequest{
		Partition: p.ID(), Epoch: role.Epoch, Replica: p.Self(), Broker: g.Cluster.Epoch(),
		Tail: tail, Start: log.StartOffset(),
	}
	resp, err := operation.Call[tailResponse](g.Ctx, g.Cluster.Peer(role.Leader), tailOperation, req)
	switch {
	case errors.Is(err, operation.ErrUnsupported) && tail.Committed():
		return replication.Conflict, nil
	case errors.Is(err, operation.ErrUnsupported):
		return replication.Doubtful, nil
	case err != nil:
		return "", err
	}
	return resp.Verdict, adoptStart(log, resp.Start, tail)
}

// adoptStart raises a log's start offset to the leader's, unless that would delete a part of the tail. As the next
// leader, the replica would otherwise bring back the records that were deleted while it was away.
func adoptStart(log *storage.Log, start model.Offset, tail replication.Tail) error {
	if start <= log.StartOffset() || start > tail.From || tail.From >= tail.End {
		return nil
	}
	return errors.Join(log.RaiseStart(start, replica.FollowedStart()), log.LogDir().SaveStarts())
}

// Conflict returns the offset from which a replica keeps records that conflict with its leader's.
func (g *Guard) Conflict(p Replica) (from model.Offset, found bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	c := g.cases[p]
	return c.tail.From, c.conflict && !c.isOver(p)
}

// isOver reports whether the replica no longer has the tail, or no longer has to truncate it.
func (c tailCase) isOver(p Replica) bool {
	role := p.Role()
	return role.Dead != nil || slices.Contains(role.ISR, p.Self()) || p.Log().EndOffset() != c.tail.End
}

// Conditions reports the conflicts, and forgets the cases that are over.
func (g *Guard) Conditions() []finding.Finding {
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.cases, func(p Replica, c tailCase) bool { return !c.running && c.isOver(p) })
	var names []string
	for p, c := range g.cases {
		if c.conflict {
			names = append(names, p.Name().String())
		}
	}
	if len(names) == 0 {
		return nil
	}
	first := slices.Min(names)
	c := condition.New(condition.ReplicaConflict, fmt.Sprintf(
		"conflict in %s (first: %s): it has acknowledged records that the leader lacks, and the leader has others",
		human.Count(len(names), "partition", "partitions"), first))
	c.Fix = fmt.Sprintf("a node has probably returned from an older snapshot of its disk; "+
		"both sides keep their records until you choose one with %s", finding.Ottla("topic accept-loss %s", first))
	return []finding.Finding{c}
}

// ExpireSetAside deletes a replica's copies of truncated records that are older than keep, or than the topic's
// retention. expires means that the retention is in effect.
func ExpireSetAside(p replica.Replica, expires bool, keep time.Duration, now time.Time) error {
	if retention := p.Config().RetentionMs; expires && retention >= 0 {
		keep = time.Duration(min(retention, keep.Milliseconds())) * time.Millisecond
	}
	return p.Log().Repair().ExpireSetAside(now.Add(-keep))
}

// GivesUpRecords reports whether two lists of skips differ by one that makes a follower give up the records which its
// leader lacks: the leader's accepted loss, or the mark of another history (storage.MarkOtherHistory) on the follower's
// log alone.
func GivesUpRecords(own, leaders []storage.Skip) bool {
	accepted := func(s storage.Skip) bool { return s.Accepted() && !slices.Contains(own, s) }
	return slices.ContainsFunc(leaders, accepted) ||
		storage.HasOtherHistory(own, leaders) && !storage.HasOtherHistory(leaders, own)
}
