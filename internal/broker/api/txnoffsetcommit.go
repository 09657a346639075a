package api

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/acl"
)

// An application that reads one topic and writes another commits its input offsets in the same transaction as its
// output, so that a crash keeps both or neither. The offsets go to the group coordinator, which keeps them pending
// until the transaction's marker arrives.
//
// No marker would ever arrive if the group's partition of __consumer_offsets were not part of the transaction. So the
// handler does not call the group coordinator directly, but through Broker.CommitTxn, which first checks that with the
// transaction coordinator.

// txnOffsetCommit handles TxnOffsetCommit (key 28, versions 0 to 6), which commits offsets that
// take effect when the transaction commits (KIP-98). v3 identifies the group member (KIP-447), v5
// adds the group to the transaction implicitly (KIP-890), and v6 uses topic IDs.
func (c call) txnOffsetCommit() {
	req := c.msg.(*kmsg.TxnOffsetCommitRequest)
	img := c.image()
	if err := c.authorizeTxnCommit(req.TransactionalID, req.Group); err != nil {
		c.reply(&kmsg.TxnOffsetCommitResponse{
			Topics: uncommittedTxn(req.Topics, func(*kmsg.TxnOffsetCommitRequestTopic) int16 { return err.Code }),
		})
		return
	}

	// Only the authorized topics are committed, and response adds the errors of the others. An unknown topic ID passes
	// here, and gets its own error later.
	requested := *req
	var rejected []kmsg.TxnOffsetCommitRequestTopic
	requested.Topics, rejected = filter(req.Topics, func(t *kmsg.TxnOffsetCommitRequestTopic) bool {
		name, ok := topicName(img, t.Topic, t.TopicID, c.Version >= 6)
		return !ok || c.may(acl.Read, acl.Topic, name)
	})
	known := len(req.Topics) == 0
	for i := range requested.Topics {
		known = known || c.checkCommitTopic(img, &requested.Topics[i]) == nil
	}
	response := func(resp *kmsg.TxnOffsetCommitResponse) {
		resp.Topics = append(
			uncommittedTxn(rejected, func(*kmsg.TxnOffsetCommitRequestTopic) int16 { return denied(acl.Topic).Code }),
			resp.Topics...)
		c.reply(resp)
	}
	switch {
	case req.Group == "":
		response(c.txnOffsetsFailed(img, &requested, kerr.InvalidGroupID.Code))
		return
	case !known: // no known topic, so there is nothing to add to the transaction
		response(c.txnOffsetsFailed(img, &requested, 0))
		return
	}
	verify := c.s.cfg.Current().Bool(config.TransactionPartitionVerificationEnable)
	c.s.cfg.Broker.CommitTxn(&requested, verify, c.client(), func(resp kmsg.Response, err error) {
		if err != nil {
			code := producerCode(err, c.Version >= 4)
			if code == kerr.NetworkException.Code { // the transaction coordinator is unreachable; make the client retry
				code = kerr.CoordinatorLoadInProgress.Code
			}
			if code == kerr.CoordinatorLoadInProgress.Code && c.Version < 2 { // older clients do not expect this code here
				code = kerr.CoordinatorNotAvailable.Code
			}
			resp = c.txnOffsetsFailed(img, &requested, code)
		}
		response(resp.(*kmsg.TxnOffsetCommitResponse))
	})
}

// checkCommitTopic returns an error if the topic does not exist.
func (c call) checkCommitTopic(img *image.Image, t *kmsg.TxnOffsetCommitRequestTopic) *kerr.Error {
	if c.Version >= 6 {
		if _, ok := img.TopicByID(t.TopicID); !ok {
			return kerr.UnknownTopicID
		}
	} else if _, ok := img.Topic(t.Topic); !ok {
		return kerr.UnknownTopicOrPartition
	}
	return nil
}

// txnOffsetsFailed builds a response with code for every partition, except that unknown topics get
// their own error.
func (c call) txnOffsetsFailed(
	img *image.Image, req *kmsg.TxnOffsetCommitRequest, code int16,
) *kmsg.TxnOffsetCommitResponse {
	r := kmsg.NewPtrTxnOffsetCommitResponse()
	r.Topics = uncommittedTxn(req.Topics, func(t *kmsg.TxnOffsetCommitRequestTopic) int16 {
		if missing := c.checkCommitTopic(img, t); missing != nil {
			return missing.Code
		}
		return code
	})
	return r
}

// uncommittedTxn builds results with one error code per topic for all its partitions.
func uncommittedTxn(
	topics []kmsg.TxnOffsetCommitRequestTopic, code func(*kmsg.TxnOffsetCommitRequestTopic) int16,
) (out []kmsg.TxnOffsetCommitResponseTopic) {
	for i := range topics {
		rt := &topics[i]
		t := kmsg.NewTxnOffsetCommitResponseTopic()
		t.Topic = rt.Topic
		t.TopicID = rt.TopicID
		for _, rp := range rt.Partitions {
			p := kmsg.NewTxnOffsetCommitResponseTopicPartition()
			p.Partition = rp.Partition
			p.ErrorCode = code(rt)
			t.Partitions = append(t.Partitions, p)
		}
		out = append(out, t)
	}
	return out
}
