package broker

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/succession"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/text/human"
)

// Say all nodes lose power, and one returns from an older snapshot of its virtual machine. Its log ends at 300, and it
// is elected because it starts first. A follower that has 600 acknowledged records would now truncate the rest, its
// tail.
//
// A follower therefore asks before it truncates, unless it is in the ISR: the leader then came from the same ISR, which
// a broker leaves whenever it restarts. The leader judges the tail (replication.Judge), and may give up its role
// (yield.go). If the follower does truncate, it first sets the tail aside.
//
// The work runs in the background while the fetcher pauses the partition. Each of the fetcher's retries starts another
// attempt, so this file has no retry loop.

// tailsAtOnce is how many tails are examined at a time.
const tailsAtOnce = 16

// setAsideFor is how long records stay set aside, unless the topic's retention is shorter.
const setAsideFor = 7 * 24 * time.Hour

// errTailKept pauses the fetches of a partition whose tail may not be truncated yet.
var errTailKept = errors.New("the log has records that the leader lacks, and keeps them for now")

// tailGuard keeps this node's followers from truncating committed records.
type tailGuard struct {
	env

	meta  metadataView
	host  tailHost
	slots chan struct{} // a semaphore with the capacity tailsAtOnce

	mu    sync.Mutex
	cases map[*Partition]tailCase
}

// tailHost lists the other methods of Broker that a tailGuard calls.
type tailHost interface {
	Epoch() model.BrokerEpoch
	Peer(node model.NodeID) kmsg.Requestor
}

// tailCase is what the latest examination of a replica's tail has found.
type tailCase struct {
	tail  replication.Tail
	epoch model.Epoch // the leader epoch of the examination

	running  bool
	cleared  bool // the tail may be truncated in that epoch
	conflict bool
}

// mayTruncate reports whether a follower in a leader epoch may now truncate a tail. If not, it starts to
// examine the tail, and the fetcher must ask again later.
func (g *tailGuard) mayTruncate(p *Partition, epoch model.Epoch, tail replication.Tail) bool {
	role := p.Role()
	if tail.From >= tail.End || role.Epoch == epoch && contains(role.ISR, p.self) && !tail.Committed() {
		return true
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	c := g.cases[p]
	switch {
	case c.running || role.Epoch != epoch || g.ctx.Err() != nil:
	case c.cleared && c.epoch == epoch && c.tail.From == tail.From && c.tail.End == tail.End:
		delete(g.cases, p)
		return true
	default:
		c.running = true
		g.cases[p] = c
		g.tasks.Go(func() { g.run(p, role, tail, c) })
	}
	return false
}

// tailFrom describes the local log's records from an offset on.
func (p *Partition) tailFrom(from model.Offset) replication.Tail {
	log := p.Log()
	tail := replication.Tail{From: from, End: log.EndOffset(), High: p.High(), CannotLead: p.damaged()}
	tail.EpochBefore, _ = log.EpochOf(from - 1)
	tail.LastEpoch = lastRecordEpoch(log)
	// Offsets below the log's start have no records to keep.
	if log.StartOffset() >= tail.End {
		tail.End = from
	}
	return tail
}

// lastRecordEpoch returns the leader epoch of a log's last record, or NoEpoch.
func lastRecordEpoch(log *storage.Log) model.Epoch {
	if last := log.EpochStarts(1); len(last) > 0 {
		return model.Epoch(last[0][0])
	}
	return model.NoEpoch
}

// run examines a tail once, and stores the result. before is the previous result.
func (g *tailGuard) run(p *Partition, role *Role, tail replication.Tail, before tailCase) {
	select {
	case g.slots <- struct{}{}:
		defer func() { <-g.slots }()
	case <-g.ctx.Done():
		return
	}
	verdict, err := g.examine(p, role, tail)
	c := tailCase{tail: tail, epoch: role.Epoch}
	switch {
	case err != nil:
		g.logger.Debug("cannot examine the end of the log; retrying", "partition", p.Name().String(), "error", err)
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
func (g *tailGuard) examine(p *Partition, role *Role, tail replication.Tail) (replication.Verdict, error) {
	verdict := replication.Uncommitted
	why := "their loss was accepted, or the cluster is being upgraded"
	if !p.lossAccepted(g.meta.Image(), tail.LastEpoch) {
		var err error
		if verdict, err = g.askLeader(p, role, tail); err != nil {
			return "", err
		}
		why = "the leader lacks them"
	}
	switch verdict {
	case replication.Uncommitted:
		return verdict, setAsideIfRoom(p.Log(), tail.From, tail.End, why)
	case replication.Doubtful:
		return verdict, p.Log().Repair().SetAside(tail.From, tail.End, "the leader lacks them, and has restarted")
	case replication.Yield, replication.Conflict:
		return verdict, nil
	}
	return "", fmt.Errorf("unknown verdict %q", verdict)
}

// setAsideIfRoom sets records aside that the cluster has given up. A full disk is no error, because a replica that is in
// sync is worth more than their copy.
func setAsideIfRoom(log *storage.Log, from, end model.Offset, why string) error {
	if err := log.Repair().SetAside(from, end, why); !errors.Is(err, storage.ErrFull) {
		return err
	}
	return nil
}

// lossAccepted reports whether an unclean election, an accepted loss or a rewind has given up the records that the leader
// lacks, up to and including a leader epoch.
func (p *Partition) lossAccepted(img *image.Image, last model.Epoch) bool {
	// Apache Kafka's controllers and those of release 1.1 store no orders, so any election may have been unclean.
	if !defaults.Adopted(img) {
		return true
	}
	// After a rewind, a standby's leader may have emptied its log to copy it from the source cluster again.
	if p.Topic.isMirror() && model.Epoch(p.rewinds.appliedEpoch.Load()) > max(last, 0) {
		return true
	}
	// A follower has its leader's skips by the time it fetches.
	later := func(s storage.Skip) bool { return s.Accepted() && s.Epoch >= last }
	return succession.Ordered(img, p.id()) > last || slices.ContainsFunc(p.Log().Repair().Skips(), later)
}

// MayDropRemote reports whether a leader may remove the remote segments that its log lacks. last is the leader epoch of
// their last commit. The store can have the only copy of these records, and an absent replica may yet show that the
// leader's disk has gone back.
func (b *Broker) MayDropRemote(p *Partition, last model.Epoch) bool {
	return len(p.Role().absent()) == 0 || p.allFetched() || p.Topic.isMirror() ||
		p.lossAccepted(b.incomingImage(), last)
}

// allFetched reports whether each follower has fetched from this leader, and thus has no tail.
func (p *Partition) allFetched() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lead != nil && p.lead.AllFetched()
}

// askLeader returns the leader's verdict on a tail.
func (g *tailGuard) askLeader(p *Partition, role *Role, tail replication.Tail) (replication.Verdict, error) {
	// The order of this epoch's election may be in the image that is still being applied.
	if part, ok := g.meta.current(p); !ok || part.LeaderEpoch != role.Epoch {
		return "", ErrUnknownEpoch
	}
	log := p.Log()
	req := tailRequest{
		Partition: p.id(), Epoch: role.Epoch, Replica: p.self, Broker: g.host.Epoch(),
		Tail: tail, Start: log.StartOffset(),
	}
	resp, err := operation.Call[tailResponse](g.ctx, g.host.Peer(role.Leader), tailOperation, req)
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
	return errors.Join(log.RaiseStart(start, followedStart()), log.LogDir().SaveStarts())
}

// conflict returns the offset from which a replica keeps records that conflict with its leader's.
func (g *tailGuard) conflict(p *Partition) (from model.Offset, found bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	c := g.cases[p]
	return c.tail.From, c.conflict && !c.isOver(p)
}

// isOver reports whether the replica no longer has the tail, or no longer has to truncate it.
func (c tailCase) isOver(p *Partition) bool {
	role := p.Role()
	return role.Dead != nil || contains(role.ISR, p.self) || p.Log().EndOffset() != c.tail.End
}

// conditions reports the conflicts, and forgets the cases that are over.
func (g *tailGuard) conditions() []condition.Condition {
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.cases, func(p *Partition, c tailCase) bool { return !c.running && c.isOver(p) })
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
	c.Fix = "a node has probably returned from an older snapshot of its disk; both sides keep their records " +
		"until you choose one with `ottla topic accept-loss " + first + "`"
	return []condition.Condition{c}
}

// expireSetAside deletes a replica's old copies of truncated records.
func (p *Partition) expireSetAside(now time.Time) error {
	keep := setAsideFor
	if s := p.Topic.Settings(); s.Expires() && s.cleanup.RetentionMs >= 0 {
		keep = time.Duration(min(s.cleanup.RetentionMs, setAsideFor.Milliseconds())) * time.Millisecond
	}
	return p.Log().Repair().ExpireSetAside(now.Add(-keep))
}
