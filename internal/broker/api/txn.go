package api

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/coord/txn"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/acl"
)

// A transaction coordinator must know every partition to which a transaction has written, so that it can send each a
// commit or abort marker at the end. This file has the requests that add partitions to a transaction and that end it.
// Package coord/txn has the rules. The handlers authorize a request, check that its partitions exist, and pass it to
// the coordinator of its transactional ID.

// serveByTxn sends a request to the coordinator of a transactional ID and replies with its response. failed replies
// with an error code.
//
// The coordinator sometimes needs an unused producer ID, but cannot wait for the controller to allocate it. So ask
// first builds the request with the ID -1. If the coordinator responds with NeedProducerID, the request is built and
// sent again with a new ID.
func (c call) serveByTxn(id string, ask func(fresh int64) kmsg.Request, failed func(code int16)) {
	var got func(kmsg.Response, error)
	again := func() {
		fresh, err := c.s.newProducerID()
		if err != nil {
			failed(kerr.CoordinatorLoadInProgress.Code)
			return
		}
		c.callTxn(id, ask(fresh), got)
	}
	got = func(resp kmsg.Response, err error) {
		if _, need := resp.(*txn.NeedProducerID); need {
			go again() // allocating an ID may block, and this is the coordinator's goroutine
			return
		}
		if err != nil {
			failed(code(err))
			return
		}
		c.reply(resp)
	}
	c.callTxn(id, ask(-1), got)
}

func (c call) callTxn(id string, req kmsg.Request, got func(kmsg.Response, error)) {
	shard, err := c.s.cfg.Broker.Coordinator(model.TxnTopic, id)
	broker.Decide(shard, err, req, c.client(), got)
}

// endTxn handles EndTxn (key 26, versions 0 to 5), which commits or aborts a transaction. v5
// returns a new producer epoch for the next transaction (KIP-890).
func (c call) endTxn() {
	req := c.msg.(*kmsg.EndTxnRequest)
	failed := func(code int16) {
		resp := kmsg.NewPtrEndTxnResponse()
		resp.ProducerID = -1
		resp.ProducerEpoch = -1
		resp.ErrorCode = code
		c.reply(resp)
	}
	if !c.may(acl.Write, acl.TransactionalID, req.TransactionalID) {
		failed(denied(acl.TransactionalID).Code)
		return
	}
	c.serveByTxn(req.TransactionalID, func(fresh int64) kmsg.Request {
		return &txn.End{EndTxnRequest: req, Fresh: fresh}
	}, failed)
}

// addOffsetsToTxn handles AddOffsetsToTxn (key 25, versions 0 to 4), which adds the group's
// partition of __consumer_offsets to the transaction.
func (c call) addOffsetsToTxn() {
	req := c.msg.(*kmsg.AddOffsetsToTxnRequest)
	resp := kmsg.NewPtrAddOffsetsToTxnResponse()
	if err := c.authorizeTxnCommit(req.TransactionalID, req.Group); err != nil {
		resp.ErrorCode = err.Code
		c.reply(resp)
		return
	}
	// The config applies only until the topic exists.
	n := int(c.s.cfg.Settings.Int(config.OffsetsTopicNumPartitions))
	if t, ok := c.image().Topic(model.OffsetsTopic); ok {
		n = t.NumPartitions()
	}
	// To the coordinator, this is an ordinary AddPartitionsToTxn. Version 3 is the last in the form that clients send.
	add := kmsg.NewPtrAddPartitionsToTxnRequest()
	add.SetVersion(min(c.Version, 3))
	add.TransactionalID = req.TransactionalID
	add.ProducerID = req.ProducerID
	add.ProducerEpoch = req.ProducerEpoch
	t := kmsg.NewAddPartitionsToTxnRequestTopic()
	t.Topic = model.OffsetsTopic
	t.Partitions = []int32{model.CoordinatorPartition(req.Group, n)}
	add.Topics = append(add.Topics, t)
	c.callTxn(req.TransactionalID, add, func(r kmsg.Response, err error) {
		if err != nil {
			resp.ErrorCode = code(err)
		} else {
			resp.ErrorCode = r.(*kmsg.AddPartitionsToTxnResponse).Topics[0].Partitions[0].ErrorCode
		}
		c.reply(resp)
	})
}

// authorizeTxnCommit returns an error if the client may not commit a group's offsets in a
// transaction.
func (c call) authorizeTxnCommit(id, group string) *kerr.Error {
	switch {
	case !c.may(acl.Write, acl.TransactionalID, id):
		return denied(acl.TransactionalID)
	case !c.may(acl.Read, acl.Group, group):
		return denied(acl.Group)
	}
	return nil
}

// addPartitionsToTxn handles AddPartitionsToTxn (key 24, versions 0 to 5), which adds partitions to
// a transaction. From v4 it is sent by brokers, can batch several transactions, and has a
// verify-only mode (KIP-890).
func (c call) addPartitionsToTxn() {
	req := c.msg.(*kmsg.AddPartitionsToTxnRequest)
	resp := kmsg.NewPtrAddPartitionsToTxnResponse()
	if c.Version < 4 {
		c.addPartitionsOfClient(req)
		return
	}
	if !c.mayCluster(acl.ClusterAction) {
		resp.ErrorCode = denied(acl.Cluster).Code
		c.reply(resp)
		return
	}
	img := c.image()
	var requested []*kmsg.AddPartitionsToTxnRequest
	for i := range req.Transactions {
		rt := &req.Transactions[i]
		// The sending broker has already authorized its client for the topics.
		if codes := missingPartitions(img, func(string) bool { return true }, brokerTopics(rt.Topics)); codes != nil {
			resp.Transactions = append(resp.Transactions, txn.AddResultForBroker(rt, codes))
			continue
		}
		one := kmsg.NewPtrAddPartitionsToTxnRequest()
		one.SetVersion(c.Version)
		one.Transactions = req.Transactions[i : i+1]
		requested = append(requested, one)
	}
	c.gatherFrom(model.TxnTopic, len(requested), func(i int) (string, kmsg.Request) {
		return requested[i].Transactions[0].TransactionalID, requested[i]
	}, func(i int, r kmsg.Response, err error) {
		if err == nil {
			resp.Transactions = append(resp.Transactions, r.(*kmsg.AddPartitionsToTxnResponse).Transactions...)
			return
		}
		code := code(err)
		resp.Transactions = append(resp.Transactions,
			txn.AddResultForBroker(&requested[i].Transactions[0], func(string, int32) int16 { return code }))
	}, func() { c.reply(resp) })
}

// addPartitionsOfClient handles AddPartitionsToTxn up to version 3, which producers send themselves.
func (c call) addPartitionsOfClient(req *kmsg.AddPartitionsToTxnRequest) {
	fail := func(codes txn.AddCodes) { c.reply(txn.AddResponseToProducer(req, codes)) }
	if !c.may(acl.Write, acl.TransactionalID, req.TransactionalID) {
		fail(func(string, int32) int16 { return denied(acl.TransactionalID).Code })
		return
	}
	if codes := missingPartitions(c.image(), c.writable(req.Topics), req.Topics); codes != nil {
		fail(codes)
		return
	}
	c.callTxn(req.TransactionalID, req, func(resp kmsg.Response, err error) {
		if err != nil {
			code := code(err)
			fail(func(string, int32) int16 { return code })
			return
		}
		c.reply(resp)
	})
}

// brokerTopics converts the topics of a batched (v4+) request to the form that clients send.
func brokerTopics(topics []kmsg.AddPartitionsToTxnRequestTransactionTopic) []kmsg.AddPartitionsToTxnRequestTopic {
	out := make([]kmsg.AddPartitionsToTxnRequestTopic, len(topics))
	for i := range topics {
		out[i] = kmsg.NewAddPartitionsToTxnRequestTopic()
		out[i].Topic = topics[i].Topic
		out[i].Partitions = topics[i].Partitions
	}
	return out
}

// writable returns a function that reports whether the client may write to a topic. Clients may
// never write directly to internal topics.
func (c call) writable(topics []kmsg.AddPartitionsToTxnRequestTopic) func(topic string) bool {
	may := make(map[string]bool, len(topics))
	for _, t := range topics {
		may[t.Topic] = !model.InternalTopic(t.Topic) && c.may(acl.Write, acl.Topic, t.Topic)
	}
	return func(topic string) bool { return may[topic] }
}

// missingPartitions returns nil if all partitions exist and are authorized. Otherwise no partition may be added to the
// transaction, and the result is a function that returns each partition's error code: OPERATION_NOT_ATTEMPTED for a
// partition that is not at fault.
func missingPartitions(
	img *image.Image, may func(topic string) bool, topics []kmsg.AddPartitionsToTxnRequestTopic,
) txn.AddCodes {
	codes := func(topic string, partition int32) int16 {
		if !may(topic) {
			return kerr.TopicAuthorizationFailed.Code
		}
		if t, ok := img.Topic(topic); ok {
			if _, ok := t.Partition(partition); ok {
				return kerr.OperationNotAttempted.Code
			}
		}
		return kerr.UnknownTopicOrPartition.Code
	}
	for _, t := range topics {
		for _, p := range t.Partitions {
			if codes(t.Topic, p) != kerr.OperationNotAttempted.Code {
				return codes
			}
		}
	}
	return nil
}
