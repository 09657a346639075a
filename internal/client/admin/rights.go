package admin

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// IsHidden reports whether a listing has shown that the user may not describe a coordinator's topic.
func (c *Client) IsHidden(topic string) bool {
	_, hidden := c.hidden.Load(topic)
	return hidden
}

// Forbidden returns, in order, the topics on which the user is known not to have a right. It is not the complement of
// permitted: if the request fails, or a topic has been deleted, neither function returns the topic.
func (c *Client) Forbidden(ctx context.Context, op kmsg.ACLOperation, topics []string) []string {
	_, denied := c.SplitByRight(ctx, op, topics)
	slices.Sort(denied)
	return denied
}

// WithoutHiddenTxns removes the transactions that may only seem to hang, and reports whether there were any.
// Coordinators silently omit the transactional IDs that the user may not describe, so another application's running
// transaction looks like a transaction that no coordinator knows.
func WithoutHiddenTxns(open []OpenTransaction) (visible []OpenTransaction, hidden bool) {
	visible = slices.DeleteFunc(open, func(o OpenTransaction) bool { return o.Hidden })
	return visible, len(visible) < len(open)
}

// hidesTxns reports whether the user may not describe an ID that only a wildcard ACL covers. Any broker can tell,
// because it checks the right before it checks whether it is the coordinator.
func (c *Client) hidesTxns(ctx context.Context) bool {
	for _, broker := range c.cl.DiscoveredBrokers() {
		req := kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{"?ottla-doctor"}}
		if resp, err := req.RequestWith(ctx, broker); err == nil && len(resp.TransactionStates) == 1 {
			return resp.TransactionStates[0].ErrorCode == kerr.TransactionalIDAuthorizationFailed.Code
		}
	}
	return false
}
