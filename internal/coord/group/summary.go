package group

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
)

// SummaryRequest is an internal request for a summary of every group in the partition, for the
// node's metrics. The response is a SummaryResponse.
type SummaryRequest struct {
	kmsg.Request // always nil; embedded only to satisfy the interface, because this type is never encoded
}

// SummaryResponse is the response to a SummaryRequest.
type SummaryResponse struct {
	kmsg.Response // always nil; embedded only to satisfy the interface, because this type is never encoded

	Groups []Summary // unordered
}

// Summary describes the current state of one group.
type Summary struct {
	ID, Kind, State string
	Members         int
	Committed       []Committed // unordered
}

// Committed is one committed offset.
type Committed struct {
	model.TopicPartition
	Offset model.Offset
}

func (m *Machine) summarize() coord.Result {
	all := make([]Summary, 0, len(m.groups))
	for id, g := range m.groups {
		s := Summary{ID: id, Kind: g.kind(), State: g.state(), Members: len(g.classic.members)}
		if g.consumer != nil {
			s.Members = len(g.consumer.members)
		} else if g.other != nil {
			s.Members = g.other.Size()
		}
		for topic, parts := range g.offsets.topics {
			for p, o := range parts {
				s.Committed = append(s.Committed, Committed{
					model.TopicPartition{Topic: topic, Partition: p}, model.Offset(o.offset),
				})
			}
		}
		all = append(all, s)
	}
	return coord.Result{Response: &SummaryResponse{Groups: all}}
}
