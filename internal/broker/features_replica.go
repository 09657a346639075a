package broker

import (
	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// asReplica is a Partition as the features see it. It implements replica.Replica, and each feature's extension of that
// interface, whose comments describe the methods. Its methods are all that a feature can do to a partition, and the
// only place where a feature's work takes Partition.mu.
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
