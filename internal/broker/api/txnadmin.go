package api

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/coord/txn"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/acl"
)

// An open transaction holds back every read_committed consumer of its partitions. With the two requests in this file
// (KIP-664), an operator finds such a transaction and sees its producer, start time and partitions. A broker knows only
// the transactional IDs that it coordinates, so a tool lists them on every broker.

// describeTransactions handles DescribeTransactions (key 65, version 0, KIP-664).
func (c call) describeTransactions() {
	req := c.msg.(*kmsg.DescribeTransactionsRequest)
	resp := kmsg.NewPtrDescribeTransactionsResponse()
	failed := func(id string, code int16) {
		t := kmsg.NewDescribeTransactionsResponseTransactionState()
		t.TransactionalID = id
		t.ErrorCode = code
		resp.TransactionStates = append(resp.TransactionStates, t)
	}
	requested, rejected := filter(req.TransactionalIDs, func(id *string) bool {
		return c.may(acl.Describe, acl.TransactionalID, *id)
	})
	for _, id := range rejected {
		failed(id, denied(acl.TransactionalID).Code)
	}
	c.gatherFrom(model.TxnTopic, len(requested), func(i int) (string, kmsg.Request) {
		one := kmsg.NewPtrDescribeTransactionsRequest()
		one.SetVersion(c.Version)
		one.TransactionalIDs = requested[i : i+1]
		return requested[i], one
	}, func(i int, r kmsg.Response, err error) {
		if err != nil {
			failed(requested[i], code(err))
			return
		}
		t := r.(*kmsg.DescribeTransactionsResponse).TransactionStates[0]
		// The right to describe a transaction must not reveal the names of topics that are hidden from the client.
		if c.s.cfg.Authorizer != nil {
			t.Topics, _ = filter(t.Topics, func(t *kmsg.DescribeTransactionsResponseTransactionStateTopic) bool {
				return c.may(acl.Describe, acl.Topic, t.Topic)
			})
		}
		resp.TransactionStates = append(resp.TransactionStates, t)
	}, func() {
		inOrder(resp.TransactionStates, req.TransactionalIDs,
			func(t *kmsg.DescribeTransactionsResponseTransactionState) string { return t.TransactionalID })
		c.reply(resp)
	})
}

// listTransactions handles ListTransactions (key 66, versions 0 to 2, KIP-664), which lists the
// transactional IDs of all coordinators on this node. v1 adds a duration filter (KIP-994) and v2 an
// ID pattern in RE2 syntax (KIP-1152).
func (c call) listTransactions() {
	req := c.msg.(*kmsg.ListTransactionsRequest)
	resp := kmsg.NewPtrListTransactionsResponse()
	list := &txn.List{ListTransactionsRequest: req}
	var pattern *coord.Pattern
	if p := req.TransactionalIDPattern; p != nil && *p != "" {
		var err error
		if pattern, err = coord.ParsePattern(*p); err != nil {
			resp.ErrorCode = kerr.InvalidRegularExpression.Code
			c.reply(resp)
			return
		}
	}
	// An unknown state is not an error. The response lists it, so that the client can warn.
	for _, word := range req.StateFilters {
		if !txn.StateName(word) && !slices.Contains(resp.UnknownStateFilters, word) {
			resp.UnknownStateFilters = append(resp.UnknownStateFilters, word)
		}
	}
	c.gatherAll(model.TxnTopic, list, func(r kmsg.Response, err error) {
		if err != nil {
			resp.ErrorCode = kerr.CoordinatorLoadInProgress.Code
		} else {
			resp.TransactionStates = append(resp.TransactionStates,
				r.(*kmsg.ListTransactionsResponse).TransactionStates...)
		}
	}, func() {
		// If any coordinator has failed, return no partial list. The error code makes the client ask again.
		if resp.ErrorCode != 0 {
			resp.TransactionStates = nil
		}
		if c.s.cfg.Authorizer != nil {
			resp.TransactionStates, _ = filter(resp.TransactionStates,
				func(t *kmsg.ListTransactionsResponseTransactionState) bool {
					return c.mayQuiet(acl.Describe, acl.TransactionalID, t.TransactionalID)
				})
		}
		slices.SortStableFunc(resp.TransactionStates, func(a, b kmsg.ListTransactionsResponseTransactionState) int {
			return strings.Compare(a.TransactionalID, b.TransactionalID)
		})
		if pattern == nil {
			c.reply(resp)
			return
		}
		go func() { // matching can be slow, and this is a coordinator's goroutine
			matchTransactions(resp, pattern)
			c.reply(resp)
		}()
	})
}

// maxListWork limits coord.Pattern.Work, the cost of the pattern matching for one ListTransactions request, to a few
// seconds of CPU time.
const maxListWork = 500_000_000

// matchTransactions filters a ListTransactions response to the transactional IDs that match a
// pattern. It rejects a pattern that is too expensive to match.
func matchTransactions(resp *kmsg.ListTransactionsResponse, pattern *coord.Pattern) {
	resp.TransactionStates = slices.DeleteFunc(
		resp.TransactionStates,
		func(t kmsg.ListTransactionsResponseTransactionState) bool {
			// Once the limit is reached, the remaining IDs are dropped without matching.
			return pattern.Work > maxListWork || !pattern.MatchString(t.TransactionalID)
		},
	)
	if pattern.Work > maxListWork {
		resp.ErrorCode = kerr.InvalidRegularExpression.Code
		resp.TransactionStates = nil
	}
}
