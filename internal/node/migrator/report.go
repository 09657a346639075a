package migrator

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/migrate"
	"ottla.dev/ottla/internal/metadata/quorum"
)

// report returns the controller's state, as the other voters see it.
func (m *Migrator) report() migrate.Report {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.cfg.Identity().report(m.record)
	r.Leaving = m.leaving
	switch {
	case m.record.Seal != nil:
		r.Voters = m.record.Seal.Voters
	case m.guest == nil:
	case m.guest.Quorum != nil:
		describeQuorum(m.guest.Quorum, &r)
		// After a crash, the node's broker still leads partitions. They must move while there is an active controller,
		// so the hand-over starts only once the broker is fenced.
		broker, registered := m.guest.Quorum.Metadata().Image().Broker(m.cfg.Identity().Node)
		r.Leaving = r.Leaving && (!registered || broker.Fenced)
	case m.guest.Witness != nil:
		r.Voters = Voters(m.guest.KafkaVoters())
		r.HasLeader = m.guest.Witness.HasLeader()
	}
	return r
}

func describeQuorum(q *quorum.Quorum, r *migrate.Report) {
	status := q.Status()
	r.Voters = Voters(status.Voters)
	r.HasLeader = status.Leader != model.NoNode
}

// Identity identifies a controller to the other voters.
type Identity struct {
	Cluster   model.ClusterID
	Node      model.NodeID
	Directory model.UUID
}

// report returns a report that lacks the state of the quorum.
func (id Identity) report(record migrate.Record) migrate.Report {
	return migrate.Report{
		Record:    record,
		Cluster:   id.Cluster.String(),
		Node:      int32(id.Node),
		Directory: id.Directory.String(),
	}
}

// Voters converts the voters of a quorum, and sorts them by ID.
func Voters(voters []quorum.Voter) []migrate.Voter {
	var out []migrate.Voter
	for _, v := range voters {
		voter := migrate.Voter{ID: int32(v.ID), Listener: v.Listener, Host: v.Host, Port: v.Port}
		if v.DirectoryID != model.ZeroUUID {
			voter.Directory = v.DirectoryID.String()
		}
		out = append(out, voter)
	}
	slices.SortStableFunc(out, func(a, b migrate.Voter) int { return int(a.ID - b.ID) })
	return out
}

func toQuorumVoters(voters []migrate.Voter) ([]quorum.Voter, error) {
	var out []quorum.Voter
	for _, v := range voters {
		dir, err := model.ParseUUID(v.Directory)
		if err != nil {
			return nil, fmt.Errorf("directory ID of voter %d: %w", v.ID, err)
		}
		out = append(out, quorum.Voter{
			ID:          model.NodeID(v.ID),
			DirectoryID: dir,
			Listener:    v.Listener,
			Host:        v.Host,
			Port:        v.Port,
		})
	}
	return out, nil
}
