package node_test

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// coordinated lists the requests that are handled by the coordinator of one group or transactional
// ID, with their version ranges. txn is set if the ID is a transactional ID.
var coordinated = []struct {
	txn      bool
	min, max int16
	ask      func(id string, topic [16]byte, version int16) kmsg.Request
}{
	{min: 0, max: 9, ask: func(id string, _ [16]byte, _ int16) kmsg.Request {
		req := kmsg.NewPtrJoinGroupRequest()
		p := kmsg.NewJoinGroupRequestProtocol()
		p.Name = "range"
		req.Group = id
		req.ProtocolType = "consumer"
		req.Protocols = append(req.Protocols, p)
		req.SessionTimeoutMillis = 6000
		req.RebalanceTimeoutMillis = 6000
		return req
	}},
	{min: 0, max: 5, ask: func(id string, _ [16]byte, _ int16) kmsg.Request {
		req := kmsg.NewPtrSyncGroupRequest()
		kind := "consumer"
		protocol := "range"
		req.Group = id
		req.MemberID = "m"
		req.ProtocolType = &kind
		req.Protocol = &protocol
		return req
	}},
	{min: 0, max: 4, ask: func(id string, _ [16]byte, _ int16) kmsg.Request {
		req := kmsg.NewPtrHeartbeatRequest()
		req.Group = id
		req.MemberID = "m"
		return req
	}},
	{min: 0, max: 5, ask: func(id string, _ [16]byte, _ int16) kmsg.Request {
		req := kmsg.NewPtrLeaveGroupRequest()
		m := kmsg.NewLeaveGroupRequestMember()
		m.MemberID = "m"
		req.Group = id
		req.MemberID = "m"
		req.Members = append(req.Members, m)
		return req
	}},
	{min: 2, max: 10, ask: func(id string, topic [16]byte, _ int16) kmsg.Request {
		req := kmsg.NewPtrOffsetCommitRequest()
		rt := kmsg.NewOffsetCommitRequestTopic()
		rp := kmsg.NewOffsetCommitRequestTopicPartition()
		rt.Topic = "t"
		rt.TopicID = topic
		rt.Partitions = append(rt.Partitions, rp)
		req.Group = id
		req.Generation = -1
		req.Topics = append(req.Topics, rt)
		return req
	}},
	{min: 1, max: 10, ask: func(id string, topic [16]byte, _ int16) kmsg.Request {
		req := kmsg.NewPtrOffsetFetchRequest()
		rt := kmsg.NewOffsetFetchRequestTopic()
		g := kmsg.NewOffsetFetchRequestGroup()
		gt := kmsg.NewOffsetFetchRequestGroupTopic()
		rt.Topic = "t"
		rt.Partitions = []int32{0}
		gt.Topic = "t"
		gt.TopicID = topic
		gt.Partitions = []int32{0}
		g.Group = id
		g.MemberEpoch = -1
		g.Topics = append(g.Topics, gt)
		req.Group = id
		req.Topics = append(req.Topics, rt)
		req.Groups = append(req.Groups, g)
		return req
	}},
	{min: 0, max: 0, ask: func(id string, _ [16]byte, _ int16) kmsg.Request {
		req := kmsg.NewPtrOffsetDeleteRequest()
		req.Group = id
		return req
	}},
	{min: 0, max: 6, ask: func(id string, _ [16]byte, _ int16) kmsg.Request {
		req := kmsg.NewPtrDescribeGroupsRequest()
		req.Groups = []string{id}
		return req
	}},
	{min: 0, max: 3, ask: func(id string, _ [16]byte, _ int16) kmsg.Request {
		req := kmsg.NewPtrDeleteGroupsRequest()
		req.Groups = []string{id}
		return req
	}},
	{min: 0, max: 1, ask: func(id string, _ [16]byte, _ int16) kmsg.Request {
		req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		req.Group = id
		req.MemberID = "m"
		req.RebalanceTimeoutMillis = 60000
		req.SubscribedTopicNames = []string{"t"}
		req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		return req
	}},
	{min: 0, max: 1, ask: func(id string, _ [16]byte, _ int16) kmsg.Request {
		req := kmsg.NewPtrConsumerGroupDescribeRequest()
		req.Groups = []string{id}
		return req
	}},
	{min: 0, max: 6, ask: func(id string, topic [16]byte, _ int16) kmsg.Request {
		req := kmsg.NewPtrTxnOffsetCommitRequest()
		rt := kmsg.NewTxnOffsetCommitRequestTopic()
		rp := kmsg.NewTxnOffsetCommitRequestTopicPartition()
		rt.Topic = "t"
		rt.TopicID = topic
		rt.Partitions = append(rt.Partitions, rp)
		req.TransactionalID = "tx"
		req.Group = id
		req.ProducerID = 1
		req.Generation = -1
		req.Topics = append(req.Topics, rt)
		return req
	}},
	{txn: true, min: 0, max: 5, ask: func(id string, _ [16]byte, _ int16) kmsg.Request {
		req := kmsg.NewPtrInitProducerIDRequest()
		req.TransactionalID = &id
		req.TransactionTimeoutMillis = 60000
		return req
	}},
	{txn: true, min: 0, max: 5, ask: func(id string, _ [16]byte, _ int16) kmsg.Request {
		req := kmsg.NewPtrAddPartitionsToTxnRequest()
		rt := kmsg.NewAddPartitionsToTxnRequestTopic()
		x := kmsg.NewAddPartitionsToTxnRequestTransaction()
		xt := kmsg.NewAddPartitionsToTxnRequestTransactionTopic()
		rt.Topic = "t"
		rt.Partitions = []int32{0}
		xt.Topic = "t"
		xt.Partitions = []int32{0}
		x.TransactionalID = id
		x.ProducerID = 1
		x.Topics = append(x.Topics, xt)
		req.TransactionalID = id
		req.ProducerID = 1
		req.Topics = append(req.Topics, rt)
		req.Transactions = append(req.Transactions, x)
		return req
	}},
	{txn: true, min: 0, max: 4, ask: func(id string, _ [16]byte, _ int16) kmsg.Request {
		req := kmsg.NewPtrAddOffsetsToTxnRequest()
		req.TransactionalID = id
		req.ProducerID = 1
		req.Group = "g"
		return req
	}},
	{txn: true, min: 0, max: 5, ask: func(id string, _ [16]byte, _ int16) kmsg.Request {
		req := kmsg.NewPtrEndTxnRequest()
		req.TransactionalID = id
		req.ProducerID = 1
		return req
	}},
	{txn: true, min: 0, max: 0, ask: func(id string, _ [16]byte, _ int16) kmsg.Request {
		req := kmsg.NewPtrDescribeTransactionsRequest()
		req.TransactionalIDs = []string{id}
		return req
	}},
}

// codesIn returns the nonzero values of all ErrorCode fields in a response.
func codesIn(v reflect.Value) (codes []int16) {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			return codesIn(v.Elem())
		}
	case reflect.Struct:
		for i := range v.NumField() {
			f := v.Field(i)
			if v.Type().Field(i).Name == "ErrorCode" {
				if c := int16(f.Int()); c != 0 {
					codes = append(codes, c)
				}
			} else {
				codes = append(codes, codesIn(f)...)
			}
		}
	case reflect.Slice:
		for i := range v.Len() {
			codes = append(codes, codesIn(v.Index(i))...)
		}
	}
	return codes
}

// A broker that is not the coordinator of a group or transactional ID returns NOT_COORDINATOR for
// every request and version, and the coordinator never does. List requests return only what the
// broker coordinates.
func TestOnlyItsCoordinatorServesAnID(t *testing.T) {
	suite.Bulk(t)
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		props := map[string]string{
			"group.initial.rebalance.delay.ms":         "0",
			"offsets.topic.num.partitions":             "8",
			"offsets.topic.replication.factor":         "1",
			"transaction.state.log.num.partitions":     "8",
			"transaction.state.log.replication.factor": "1",
			"transaction.state.log.min.isr":            "1",
		}
		f.controller(nil, props)
		f.broker(1, nil, props)
		f.broker(2, nil, props)
		c := map[int32]client{1: f.dial("b1:9092"), 2: f.dial("b2:9092")}
		topic := c[1].create("t", 1)
		led := func(kind int8) string { // returns an ID whose coordinator is broker 2
			var id string
			wait.Until(t, "an id of broker 2", func() bool {
				for i := range 100 {
					id = fmt.Sprint("id-", kind, "-", i)
					find := kmsg.NewPtrFindCoordinatorRequest()
					find.CoordinatorType = kind
					find.CoordinatorKeys = []string{id}
					co := do[*kmsg.FindCoordinatorResponse](c[1], find, 4).Coordinators[0]
					if co.ErrorCode != 0 || co.NodeID == 2 {
						return co.ErrorCode == 0
					}
				}
				return false
			})
			return id
		}
		group := led(0)
		id := led(1)
		wait.Until(t, "broker 2 to know that it decides about both", func() bool { // broker 1 may apply the metadata first
			groups := kmsg.NewPtrDescribeGroupsRequest()
			txns := kmsg.NewPtrDescribeTransactionsRequest()
			groups.Groups = []string{group}
			txns.TransactionalIDs = []string{id}
			return do[*kmsg.DescribeGroupsResponse](c[2], groups, 5).Groups[0].ErrorCode != kerr.NotCoordinator.Code &&
				do[*kmsg.DescribeTransactionsResponse](c[2], txns,
					0).TransactionStates[0].ErrorCode != kerr.NotCoordinator.Code
		})
		const wrong = 16
		for _, one := range coordinated {
			id := map[bool]string{false: group, true: id}[one.txn]
			for version := one.min; version <= one.max; version++ {
				req := one.ask(id, topic, version)
				name := fmt.Sprintf("%s version %d", kmsg.NameForKey(req.Key()), version)
				codes := codesIn(reflect.ValueOf(do[kmsg.Response](c[1], req, version)))
				if len(codes) == 0 || slices.ContainsFunc(codes, func(c int16) bool { return c != wrong }) {
					t.Errorf("%s of broker 1: codes %v, want NOT_COORDINATOR only", name, codes)
				}
				wait.Until(t, name+" is decided by broker 2", func() bool {
					codes := codesIn(reflect.ValueOf(do[kmsg.Response](c[2], one.ask(id, topic, version), version)))
					if slices.Contains(codes, wrong) {
						t.Errorf("%s of broker 2: codes %v", name, codes)
					}
					return !slices.Contains(codes, kerr.CoordinatorLoadInProgress.Code)
				})
			}
		}
		for broker, want := range map[int32]bool{1: false, 2: true} {
			groups := c[broker].listGroups()
			if slices.ContainsFunc(groups, func(g kmsg.ListGroupsResponseGroup) bool {
				return g.Group == group
			}) != want {
				t.Errorf("broker %d lists %v", broker, groups)
			}
			txns := c[broker].listTransactions(kmsg.NewPtrListTransactionsRequest())
			if slices.ContainsFunc(txns, func(x kmsg.ListTransactionsResponseTransactionState) bool {
				return x.TransactionalID == id
			}) != want {
				t.Errorf("broker %d lists %v", broker, txns)
			}
		}
	})
}

// listGroups returns the broker's groups, once all of its group coordinators have loaded.
func (c client) listGroups() []kmsg.ListGroupsResponseGroup {
	c.t.Helper()
	var resp *kmsg.ListGroupsResponse
	wait.Until(c.t, "the group coordinators to load", func() bool {
		resp = do[*kmsg.ListGroupsResponse](c, kmsg.NewPtrListGroupsRequest(), 5)
		return resp.ErrorCode != kerr.CoordinatorLoadInProgress.Code
	})
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		c.t.Fatalf("ListGroups: %v", err)
	}
	return resp.Groups
}

// listTransactions returns the broker's transactions that match req, once all of its
// transaction coordinators have loaded.
func (c client) listTransactions(req *kmsg.ListTransactionsRequest) []kmsg.ListTransactionsResponseTransactionState {
	c.t.Helper()
	var resp *kmsg.ListTransactionsResponse
	wait.Until(c.t, "the transaction coordinators to load", func() bool {
		resp = do[*kmsg.ListTransactionsResponse](c, req, 2)
		return resp.ErrorCode != kerr.CoordinatorLoadInProgress.Code
	})
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		c.t.Fatalf("ListTransactions: %v", err)
	}
	return resp.TransactionStates
}
