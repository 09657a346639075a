package broker

import (
	"context"
	"sync"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/broker/tiered"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
)

// asReplica is a Partition as the features see it. It implements replica.Replica, and each feature's extension of that
// interface, whose comments describe the methods. A feature's package can do nothing to a partition but call the
// methods of its interface, so it never holds Partition.mu between two calls.
type asReplica struct{ *Partition }

func (p asReplica) Key() replica.Key      { return replica.KeyOf(p.Partition) }
func (p asReplica) Self() model.NodeID    { return p.self }
func (p asReplica) Config() *config.Topic { return &p.Topic.Settings().Topic }
func (p asReplica) Mirror() mirror.Topic  { return p.Topic.Mirror() }
func (p asReplica) IsMirror() bool        { return p.Topic.isMirror() }
func (p asReplica) ReapplyRole()          { p.broker().reapplyRole(p.Partition) }
func (p asReplica) CopyFromScratch()      { p.behindSince.Store(fromScratch) }

func (p asReplica) Assignment() (*image.Partition, bool) { return p.broker().current(p.Partition) }

func (p asReplica) LeaderOffset(leader model.NodeID, epoch model.Epoch, which int64) (model.Offset, error) {
	return p.leaderOffset(leader, epoch, which)
}

func (p asReplica) AllFetched(epoch model.Epoch) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lead != nil && p.Role().Epoch == epoch && p.lead.AllFetched()
}

func (p asReplica) ClampHigh(epoch model.Epoch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lead == nil && p.Role().Epoch == epoch {
		p.high.Store(int64(min(max(p.High(), p.Log().StartOffset()), p.Log().EndOffset())))
	}
}

func (p asReplica) LogOptions(part *image.Partition) storage.LogOptions {
	return p.broker().logOptions(p.Partition, part)
}

func (p asReplica) SetLog(log *storage.Log) { p.log.Store(log) }
func (p asReplica) LogReplaced()            { p.broker().replaced(p.Partition) }

func (p asReplica) AddSkip(log *storage.Log, from, to model.Offset) error {
	defer p.notifyWatchers() // followers must compare their skips again
	return log.Repair().AddSkip(storage.Skip{From: from, To: to, Node: p.self, Epoch: p.Role().Epoch})
}

func (p asReplica) ReadBelow(offset, limit model.Offset, maxBytes int64) ([]byte, error) {
	return shardLog{p.Partition}.readBelow(offset, limit, maxBytes)
}

func (p asReplica) RestartWith(epoch model.Epoch, start model.Offset, producers []format.ProducerEntry) error {
	return p.restartWith(epoch, start, producers)
}

// Judge gets the verdict and stops the high watermark under one lock, so that no write is acknowledged in between.
func (p asReplica) Judge(role *replica.Role, tail replication.Tail, ready bool) (replication.Verdict, error) {
	log := p.Log()
	own := replication.LeaderLog{
		End:        log.EndOffset(),
		LastEpoch:  replica.LastRecordEpoch(log),
		Unverified: role.Unverified,
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lead == nil || p.Role().Epoch != role.Epoch || p.lead.High() > own.End { // own is outdated
		return "", ErrNotLeader
	}
	own.High = p.lead.High()
	verdict := replication.Judge(tail, own)
	if verdict == replication.Yield && ready {
		p.lead.Pause()
	}
	return verdict, nil
}

func (p asReplica) TombstonesKept() bool { return p.broker().tombstonesKeptFor(p.Partition) }
func (p asReplica) LowerHigh()           { p.lowerHigh() }

func (p asReplica) AppendFetched(
	epoch model.Epoch, at model.Offset, batches []byte, count int, start model.Offset,
) error {
	follower := followed{p: p.Partition, epoch: epoch, fetchOffset: at}
	var written sync.WaitGroup
	follower.append(batches, make([]storage.Append, count), &written, false)
	written.Wait()
	p.follow(epoch, model.NoOffset, start)
	return follower.err
}

func (p asReplica) Secure(ctx context.Context, end model.Offset) error {
	tier := p.broker().tier.Load()
	if tier == nil {
		return tiered.ErrNoStore
	}
	return tier.Secure(ctx, p.Partition, end)
}
