package controller

import (
	"maps"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/image"
)

// Say a broker with a small disk joins. If growth or its fill task copied replicas until the disk was full, the broker
// would be fenced, the copies would be cancelled, and all would start again. So these moves start only if they fit
// (balance.Space). Repairs wait for reports from after the last move (balance_repair.go), but a fill of thousands of
// partitions cannot pause after each few. This file instead adds the bytes that a report does not have yet.

// copySpace is the in-memory state of that check.
type copySpace struct {
	// from is the metadata offset from which reports count (OutdatesReports).
	from model.Offset
	// ended holds the balancer's moves that have ended, until all running brokers have reported since.
	ended map[model.TopicIDPartition]endedMove

	// The other fields are the result of the balancer's last run.

	// needsSizes is set if a copy is due, and awaitsReports if it could not be checked.
	needsSizes, awaitsReports bool
	// The brokers whose lack of space holds up the growth of replication factors, and the moves of tasks.
	growth, tasks map[model.NodeID]*balance.Shortage
}

type endedMove struct {
	at model.Offset
	// bytes is the partition's size. It is kept because the broker that the replica has left may be the only broker
	// that has reported the size.
	bytes int64
}

// moveEnded records the end of one of the balancer's moves in a delta.
func (s *copySpace) moveEnded(d *image.Delta, tp model.TopicIDPartition, reports map[model.NodeID]diskReport) {
	t, exists := d.From.TopicByID(tp.ID)
	if !exists {
		return
	}
	part := balance.Placement{TopicPartition: model.TopicPartition{Topic: t.Name, Partition: tp.Partition}}
	if p, exists := t.Partition(tp.Partition); exists {
		part.Replicas = p.Replicas
	}
	var disks []balance.Disk
	for _, id := range part.Replicas {
		disks = append(disks, reports[id].Disks...)
	}
	s.ended[tp] = endedMove{at: d.To.Offset(), bytes: balance.NewSpace(disks).Size(&part)}
}

// OutdatesReports reports whether a change of the metadata may make copies due: a broker has joined, or a broker config
// such as a task has changed. Each broker then reports its disks at once, with sizes, and the balancer waits for that.
func OutdatesReports(d *image.Delta) bool {
	for res := range d.Configs {
		if res.Type == image.BrokerConfig {
			return true
		}
	}
	return len(d.Brokers) > 0 && d.To.NumBrokers() > d.From.NumBrokers()
}

// startRun forgets the result of the last run, and the ended moves that all reports include.
func (s *copySpace) startRun(brokers []balance.Broker, reports map[model.NodeID]diskReport) {
	*s = copySpace{from: s.from, ended: s.ended}
	maps.DeleteFunc(s.ended, func(_ model.TopicIDPartition, m endedMove) bool {
		isBehind := func(b balance.Broker) bool { return !b.Down && reports[b.ID].Offset < m.at }
		return !slices.ContainsFunc(brokers, isBehind)
	})
}

// accepts reports whether a copy may be planned with a report.
func (s *copySpace) accepts(now time.Time, r diskReport) bool {
	return r.Sized && r.Offset >= s.from && now.Sub(r.at) < reportLifetime
}

// wantsReports reports whether the next reports may let a copy start.
func (s *copySpace) wantsReports() bool { return s.awaitsReports || s.needsSizes && len(s.ended) > 0 }

// shortage returns a copy that waits for space on a broker, or nil.
func (s *copySpace) shortage(id model.NodeID) *balance.Shortage {
	if short := s.growth[id]; short != nil {
		return short
	}
	return s.tasks[id]
}

// planCopies returns the moves of a plan that fit on their disks, and the account that has their log directories.
// isChecked is false while a report is missing, and no move starts then.
func (b *balancer) planCopies(
	env Env, brokers []balance.Broker, plan func(*balance.Space) []balance.Move,
) (moves []balance.Move, space *balance.Space, isChecked bool) {
	moves = plan(nil)
	if !slices.ContainsFunc(moves, func(m balance.Move) bool { return m.Copies() > 0 }) {
		return moves, nil, true
	}
	b.space.needsSizes = true
	var disks []balance.Disk
	for _, broker := range brokers {
		if broker.Down {
			continue
		}
		report := b.repairs.reports[broker.ID]
		if !b.space.accepts(env.Now, report) {
			b.space.awaitsReports = true
			return nil, nil, false
		}
		disks = append(disks, report.Disks...)
	}
	space = balance.NewSpace(disks)
	b.expectArrivals(env.Image, space)
	return plan(space), space, true
}

// expectArrivals adds the replicas that were incomplete when their brokers measured their disks: the replicas outside
// the ISR, and the new replicas of the moves that have ended since.
func (b *balancer) expectArrivals(img *image.Image, space *balance.Space) {
	for t := range img.Topics() {
		for index, p := range t.Partitions() {
			ended, hasEnded := b.space.ended[model.TopicIDPartition{ID: t.ID, Partition: index}]
			if !hasEnded && len(p.ISR) == len(p.Replicas) {
				continue
			}
			part := balance.Placement{Replicas: p.Replicas}
			part.TopicPartition = model.TopicPartition{Topic: t.Name, Partition: index}
			for i, id := range p.Replicas {
				if slices.Contains(p.ISR, id) && b.repairs.reports[id].Offset >= ended.at {
					continue
				}
				dir := model.DirUnassigned
				if i < len(p.Dirs) {
					dir = p.Dirs[i]
				}
				space.Expect(part.TopicPartition, max(ended.bytes, space.Size(&part)), id, dir)
			}
		}
	}
}

// lasting returns the shortages of a plan without moves. While bytes are still on their way, the account errs on the
// safe side, so a shortage may end by itself and is not reported.
func (b *balancer) lasting(space *balance.Space) map[model.NodeID]*balance.Shortage {
	if len(b.moving)+len(b.space.ended) > 0 {
		return nil
	}
	return space.Shortages()
}

// setDir chooses the log directory of a new replica. Left to itself, the broker would choose the directory with the
// fewest partitions, however full.
func setDir(img *image.Image, change *record.PartitionChangeRecord, id model.NodeID, dir model.UUID) {
	target, isRegistered := img.Broker(id)
	at := slices.Index(change.Replicas, int32(id))
	if isRegistered && at >= 0 && at < len(change.Directories) && slices.Contains(target.Dirs, dir) {
		change.Directories[at] = dir
	}
}

// setDirs gives the new replicas in the records of a move the log directories that have space for them.
func setDirs(img *image.Image, m balance.Move, space *balance.Space, recs ...record.Metadata) {
	for _, r := range recs {
		change, isChange := r.(*record.PartitionChangeRecord)
		for _, id := range without(m.To, m.From...) {
			if dir, isChosen := space.Dir(m.TopicPartition, id); isChange && isChosen {
				setDir(img, change, id, dir)
			}
		}
	}
}
