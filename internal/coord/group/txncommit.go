package group

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
)

// mayCommitTxn returns an error if a transactional offset commit must be rejected (KIP-447). It is
// more lenient than mayCommit: a request without a member ID is always accepted, because clients
// sent none before version 3, and so is a commit during a rebalance.
func (op *operation) mayCommitTxn(req *kmsg.TxnOffsetCommitRequest) *kerr.Error {
	if op.g == nil {
		if req.Generation < 0 {
			return nil // the commit creates a simple group, which only stores offsets
		}
		if req.Version >= 6 {
			return kerr.GroupIDNotFound
		}
		return kerr.IllegalGeneration
	}
	if op.g.consumer != nil || op.g.other != nil {
		return nil // the members of other types of group are validated by a committer
	}
	if req.Generation < 0 && (op.g.classic.state == empty || req.MemberID == "" && req.InstanceID == nil) {
		return nil
	}
	m, err := op.g.member(req.MemberID, req.InstanceID, req.Generation)
	if err != nil {
		return err
	}
	op.touch(m)
	return nil
}

// commitTxn handles TxnOffsetCommit. The offsets stay pending until the transaction marker arrives.
func (m *Machine) commitTxn(env coord.Env, req *kmsg.TxnOffsetCommitRequest) coord.Result {
	r := kmsg.NewPtrTxnOffsetCommitResponse()
	op := m.begin(env, m.get(req.Group))
	op.About = req.Group
	op.Response = r
	op.Txn = true
	op.By = model.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}
	by := committer{err: op.mayCommitTxn(req)}
	named := req.Generation != -1 || req.MemberID != "" || req.InstanceID != nil
	if c := op.soft; c != nil && named {
		by = c.mayCommit(req.MemberID, req.Generation, true).inTxn(req.Version)
	} else if op.g != nil && op.g.other != nil && (named || op.g.offsetless()) {
		by = op.g.otherCommitter(req.MemberID, req.Generation, true).inTxn(req.Version)
	}
	for _, rt := range req.Topics {
		t := kmsg.NewTxnOffsetCommitResponseTopic()
		t.Topic = rt.Topic
		t.TopicID = rt.TopicID
		topic, missing := resolve(env.Image, req.Version >= 6, rt.Topic, rt.TopicID)
		for _, rp := range rt.Partitions {
			p := kmsg.NewTxnOffsetCommitResponseTopicPartition()
			p.Partition = rp.Partition
			o := offset{offset: rp.Offset, epoch: rp.LeaderEpoch, expires: -1}
			p.ErrorCode = codeOf(op.commitOffset(&by, req.Group, topic, missing, rp.Partition, rp.Metadata, o))
			t.Partitions = append(t.Partitions, p)
		}
		r.Topics = append(r.Topics, t)
	}
	if by.err != nil {
		op.Records = nil
		for _, t := range r.Topics {
			for i := range t.Partitions {
				t.Partitions[i].ErrorCode = by.rejected(t.Partitions[i].ErrorCode)
			}
		}
	}
	return op.Result
}

// inTxn returns the committer with the errors of a TxnOffsetCommit version. Producers before
// version 6 do not know STALE_MEMBER_EPOCH, so they get ILLEGAL_GENERATION.
func (c committer) inTxn(version int16) committer {
	for _, err := range []**kerr.Error{&c.err, &c.why} {
		if version < 6 && *err == kerr.StaleMemberEpoch {
			*err = kerr.IllegalGeneration
		}
	}
	return c
}
