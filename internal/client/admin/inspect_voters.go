package admin

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// contactTimeout is how long a voter whose node does not respond has to contact the active controller. A running
	// one does so at least twice a second.
	contactTimeout = 1500 * time.Millisecond
	contactPoll    = 100 * time.Millisecond
)

// findDeadVoters marks the voters that have died too recently for their last contact to show it. A node that does not
// respond is only suspected, because its controller already works while its broker starts.
func (s *Cluster) findDeadVoters(ctx context.Context, source kmsg.Requestor) {
	// Only Ottla's brokers pass on the reports of dedicated controllers.
	expectsReports := slices.ContainsFunc(s.Nodes, func(n NodeState) bool { return n.Report != nil })
	for i, v := range s.Voters {
		asked := slices.ContainsFunc(s.Nodes, func(n NodeState) bool { return n.ID == v.ID })
		silent := s.Node(v.ID).Silent() || (!asked && expectsReports)
		s.Voters[i].dead = silent && v.ID != s.ActiveController && v.CaughtUp()
	}

	ctx, cancel := context.WithTimeout(ctx, contactTimeout)
	defer cancel()
	for slices.ContainsFunc(s.Voters, func(v Voter) bool { return v.dead }) && retry.Sleep(ctx, contactPoll) == nil {
		var later Cluster
		later.ReadVoters(ctx, source)
		for i, v := range s.Voters {
			if slices.ContainsFunc(later.Voters, func(w Voter) bool { return w.ID == v.ID && w.contact > v.contact }) {
				s.Voters[i].dead = false
			}
		}
	}
}
