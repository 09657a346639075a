package admin

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/rebalance"
)

// ReadRebalance sets g.Rebalance for a classic group with members. The field stays nil if the coordinator does not
// report rebalances, as with Apache Kafka.
func (c *Client) ReadRebalance(ctx context.Context, g *Group) error {
	if g.Type != ClassicGroup || g.State == "Empty" {
		return nil
	}
	ctx, cancel := c.Step(ctx)
	defer cancel()
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups = []string{g.Group}
	req.UnknownTags.Set(ottlatag.Rebalance, []byte(rebalance.Ask))
	// The client would drop the tag if it routed the request itself.
	resp, err := req.RequestWith(ctx, c.cl.Broker(int(g.Coordinator)))
	if err != nil || len(resp.Groups) == 0 {
		return err
	}
	described := resp.Groups[0]
	err = ResponseError(described.ErrorCode, described.ErrorMessage)
	return decodeTag(&described.UnknownTags, ottlatag.Rebalance, &g.Rebalance, err)
}
