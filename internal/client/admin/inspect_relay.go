package admin

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/condition"
)

// relayReports asks a broker that works for the reports of the live brokers that have not responded, for example
// because their listener is at its connection limit. Those brokers remain Silent. A source of Apache Kafka returns no
// reports.
func (c *Client) relayReports(ctx context.Context, source kmsg.Requestor, nodes []NodeState) {
	isWanted := func(n NodeState) bool { return n.Silent() && !n.Fenced && n.Misrouted() == nil }
	var ids []int32
	for _, n := range nodes {
		if isWanted(n) {
			ids = append(ids, n.ID)
		}
	}
	if _, pinned := source.(*kgo.Broker); !pinned || len(ids) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout/ProbeShare/2)
	defer cancel()
	_, reports, _ := requestReports(ctx, source, condition.OfBrokers(ids)) // without them, the silence is reported
	for i, n := range nodes {
		at := slices.IndexFunc(reports, func(r condition.Report) bool { return r.Node == n.ID })
		if at >= 0 && isWanted(n) {
			nodes[i].Report = &reports[at]
		}
	}
}
