package controller

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// This file handles the two requests that change a partition's ISR or leader directly: AlterPartition from a leader,
// and ElectLeaders from an administrator. A leader's view may be outdated. Say it asks to add broker 3 to the ISR, and
// while the request is in flight, broker 3 restarts with an empty disk. Accepting the request would allow an empty
// replica to be elected. The controller therefore checks the leader epoch, the partition epoch and each member's broker
// epoch. partition.go computes the resulting record.

// alterPartition handles AlterPartition v2-3, with which a leader changes the ISR or reports that
// it has recovered.
func (c *Controller) alterPartition(env Env, req *kmsg.AlterPartitionRequest) Result {
	resp := kmsg.NewPtrAlterPartitionResponse()
	b, e := checkEpoch(env.Image, req.BrokerID, req.BrokerEpoch)
	if e != nil {
		resp.ErrorCode = e.Code
		return Result{Response: resp}
	}
	var recs []record.Metadata
	done := map[model.TopicIDPartition]bool{}
	for _, t := range req.Topics {
		rt := kmsg.NewAlterPartitionResponseTopic()
		rt.TopidID = t.TopicID // the typo is kmsg's
		topic, known := env.Image.TopicByID(t.TopicID)
		for i := range t.Partitions {
			want := &t.Partitions[i]
			tp := model.TopicIDPartition{ID: t.TopicID, Partition: want.Partition}
			rp := kmsg.NewAlterPartitionResponseTopicPartition()
			rp.Partition = want.Partition
			switch {
			case !known:
				rp.ErrorCode = kerr.UnknownTopicID.Code
			case done[tp]:
				// A second change of the partition would be checked against an image that lacks the first change.
				rp.ErrorCode = kerr.InvalidRequest.Code
			default:
				done[tp] = true
				if r := c.alterOne(env.Image, b, topic, want, req.Version, &rp); r != nil {
					recs = append(recs, r)
				}
			}
			if rp.ErrorCode != 0 {
				rp.LeaderID = int32(model.NoNode)
			}
			rt.Partitions = append(rt.Partitions, rp)
		}
		resp.Topics = append(resp.Topics, rt)
	}
	return Result{Records: recs, Response: resp}
}

// alterOne handles one partition and fills in its response.
func (c *Controller) alterOne(
	img *image.Image,
	b *image.Broker,
	t *image.Topic,
	want *kmsg.AlterPartitionRequestTopicPartition,
	version int16,
	resp *kmsg.AlterPartitionResponseTopicPartition,
) record.Metadata {
	p, ok := t.Partition(want.Partition)
	if !ok {
		resp.ErrorCode = kerr.UnknownTopicOrPartition.Code
		return nil
	}
	isr := nodes(want.NewISR)
	epochs := make(map[model.NodeID]int64)
	if version >= 3 {
		isr = isr[:0]
		for _, s := range want.NewEpochISR {
			isr = append(isr, model.NodeID(s.BrokerID))
			epochs[model.NodeID(s.BrokerID)] = s.BrokerEpoch
		}
	}
	if e := checkAlter(img, b, p, want, isr, epochs); e != nil {
		resp.ErrorCode = e.Code
		return nil
	}
	// A replica that is slow, on a full or stalled disk, or behind a broken link would be removed again at its broker's
	// next heartbeat (impaired.go).
	if c.addsDispensable(img, t, p, isr) {
		resp.ErrorCode = kerr.IneligibleReplica.Code
		return nil
	}
	g := c.newChange(img, t, want.Partition, p)
	g.accept = func(r model.NodeID) bool { return active(img, r) && onlineDir(img, p, r) }
	g.isr = isr
	g.recovery = want.LeaderRecoveryState
	if c.uncleanAllowed(img, t.Name) {
		g.election = unclean
	}
	r := g.record()
	resp.LeaderID = int32(g.leader)
	resp.LeaderEpoch = int32(p.LeaderEpoch)
	resp.ISR = ids(g.isr)
	resp.LeaderRecoveryState = g.recovery
	resp.PartitionEpoch = p.PartitionEpoch
	if r == nil {
		return nil
	}
	// The response has the epochs that the partition will have once the record is applied.
	resp.PartitionEpoch++
	if r.Leader != noChange {
		resp.LeaderEpoch++
	}
	if g.leader != b.ID {
		// The change completes a reassignment that moves leadership away, or gives a slow leader a successor.
		// It is applied, and the error tells the sender that it is no longer the leader.
		*resp = kmsg.AlterPartitionResponseTopicPartition{
			Partition: want.Partition,
			ErrorCode: kerr.NewLeaderElected.Code,
		}
	}
	return r
}

// checkAlter validates the ISR that broker b proposes. epochs has the broker epoch at which the leader saw each member,
// and is empty before version 3.
func checkAlter(img *image.Image, b *image.Broker, p *image.Partition, want *kmsg.AlterPartitionRequestTopicPartition,
	isr []model.NodeID, epochs map[model.NodeID]int64,
) *kerr.Error {
	switch {
	case want.LeaderEpoch > int32(p.LeaderEpoch), want.PartitionEpoch > p.PartitionEpoch:
		// The sender knows a newer state than this controller, so another controller must have become active.
		return kerr.NotController
	case want.LeaderEpoch < int32(p.LeaderEpoch):
		return kerr.FencedLeaderEpoch
	case b.ID != p.Leader:
		return kerr.InvalidRequest
	case want.PartitionEpoch < p.PartitionEpoch:
		return kerr.InvalidUpdateVersion
	case len(isr) > len(p.Replicas), !subset(isr, p.Replicas), hasDuplicates(isr), !slices.Contains(isr, p.Leader):
		return kerr.InvalidRequest
	case want.LeaderRecoveryState != recovered && want.LeaderRecoveryState != recovering:
		return kerr.InvalidRequest
	case want.LeaderRecoveryState == recovering && (len(isr) > 1 || p.RecoveryState == recovered):
		// Only an unclean election starts a recovery, and the leader stays alone in the ISR until it has recovered.
		return kerr.InvalidRequest
	}
	// A member with another broker epoch has restarted since it caught up, and may have lost records (KIP-903).
	for _, r := range isr {
		m, ok := img.Broker(r)
		epoch, given := epochs[r]
		if !ok || m.Fenced || m.InControlledShutdown || given && epoch != -1 && epoch != int64(m.Epoch) {
			return kerr.IneligibleReplica
		}
	}
	return nil
}

func hasDuplicates(list []model.NodeID) bool {
	for i, n := range list {
		if slices.Contains(list[:i], n) {
			return true
		}
	}
	return false
}

// electLeaders handles ElectLeaders v0-2. Type 0 is a preferred leader election; type 1 is an
// unclean election, which may lose records.
func (c *Controller) electLeaders(env Env, req *kmsg.ElectLeadersRequest) Result {
	resp := kmsg.NewPtrElectLeadersResponse()
	if req.ElectionType != 0 && req.ElectionType != 1 {
		return Result{Response: unknownElection(req)}
	}
	kind := preferred
	if req.ElectionType == 1 {
		kind = unclean
	}
	var recs []record.Metadata
	elect := func(t *image.Topic, rt *kmsg.ElectLeadersResponseTopic, id int32, all bool) {
		r, e := c.electAsRequested(env.Image, t, id, kind, req)
		if r != nil {
			recs = append(recs, r)
		}
		if all && e != nil && e.code == kerr.ElectionNotNeeded.Code {
			return // omitted when the request is for all partitions
		}
		rp := kmsg.NewElectLeadersResponseTopicPartition()
		rp.Partition = id
		if e != nil {
			rp.ErrorCode = e.code
			rp.ErrorMessage = text(e.text)
		}
		rt.Partitions = append(rt.Partitions, rp)
	}
	if req.Topics == nil {
		for t := range env.Image.Topics() {
			rt := kmsg.NewElectLeadersResponseTopic()
			rt.Topic = t.Name
			for id := range t.Partitions() {
				elect(t, &rt, id, true)
			}
			resp.Topics = append(resp.Topics, rt)
		}
		return Result{Records: recs, Response: resp}
	}
	done := map[model.TopicPartition]kmsg.ElectLeadersResponseTopicPartition{}
	for _, want := range req.Topics {
		rt := kmsg.NewElectLeadersResponseTopic()
		rt.Topic = want.Topic
		t, ok := env.Image.Topic(want.Topic)
		for _, id := range want.Partitions {
			tp := model.TopicPartition{Topic: want.Topic, Partition: id}
			before, again := done[tp]
			switch {
			case again: // a duplicate partition gets the same result again
				rt.Partitions = append(rt.Partitions, before)
				continue
			case ok:
				elect(t, &rt, id, false)
			default:
				rp := kmsg.NewElectLeadersResponseTopicPartition()
				rp.Partition = id
				rp.ErrorCode = kerr.UnknownTopicOrPartition.Code
				rp.ErrorMessage = text("No such topic as " + want.Topic)
				rt.Partitions = append(rt.Partitions, rp)
			}
			done[tp] = rt.Partitions[len(rt.Partitions)-1]
		}
		resp.Topics = append(resp.Topics, rt)
	}
	return Result{Records: recs, Response: resp}
}

// electAsRequested elects the leader of one partition of a request.
func (c *Controller) electAsRequested(
	img *image.Image, t *image.Topic, id int32, kind election, req *kmsg.ElectLeadersRequest,
) (record.Metadata, *apiError) {
	if replacesLeader(req) {
		return c.replaceLeader(img, t, id, candidates(req)[0])
	}
	return c.electOne(img, t, id, kind, candidates(req)...)
}

// candidates returns the replica that an unclean election should try first, if the request names one. `ottla topic
// accept-loss` uses this tagged field to choose the replica.
func candidates(req *kmsg.ElectLeadersRequest) (ids []model.NodeID) {
	req.UnknownTags.Each(func(tag uint32, value []byte) {
		if id, err := strconv.ParseInt(string(value), 10, 32); tag == ottlatag.Candidate && err == nil {
			ids = append(ids, model.NodeID(id))
		}
	})
	return ids
}

// unknownElection returns the response to a request with an unknown election type.
func unknownElection(req *kmsg.ElectLeadersRequest) *kmsg.ElectLeadersResponse {
	resp := kmsg.NewPtrElectLeadersResponse()
	resp.ErrorCode = kerr.InvalidRequest.Code
	for _, want := range req.Topics {
		rt := kmsg.NewElectLeadersResponseTopic()
		rt.Topic = want.Topic
		for _, id := range want.Partitions {
			rp := kmsg.NewElectLeadersResponseTopicPartition()
			rp.Partition = id
			rp.ErrorCode = kerr.InvalidRequest.Code
			rp.ErrorMessage = text(fmt.Sprintf("Unknown election type %d", req.ElectionType))
			rt.Partitions = append(rt.Partitions, rp)
		}
		resp.Topics = append(resp.Topics, rt)
	}
	return resp
}

// electOne elects the leader of one partition.
func (c *Controller) electOne(
	img *image.Image, t *image.Topic, id int32, kind election, candidates ...model.NodeID,
) (record.Metadata, *apiError) {
	p, ok := t.Partition(id)
	if !ok {
		return nil, reject(kerr.UnknownTopicOrPartition, "No such partition as %s-%d", t.Name, id)
	}
	if kind == preferred && len(p.Replicas) > 0 && p.Leader == p.Replicas[0] ||
		kind == unclean && p.Leader != noLeader {
		return nil, reject(kerr.ElectionNotNeeded, "Leader election not needed for topic partition.")
	}
	if kind == preferred && p.Leader != noLeader && c.slow.Has(p.Replicas[0]) {
		return nil, reject(kerr.PreferredLeaderNotAvailable,
			"The preferred leader was not available. Broker %d is slow.", p.Replicas[0])
	}
	g := c.newChange(img, t, id, p)
	g.accept = func(r model.NodeID) bool { return active(img, r) && onlineDir(img, p, r) }
	g.election = kind
	g.candidates = candidates
	r := g.record()
	if r == nil || r.Leader == noChange {
		if kind == preferred {
			return nil, reject(kerr.PreferredLeaderNotAvailable,
				"The preferred leader was not available. Replica %d is not eligible to lead; the ISR is %s.",
				p.Replicas[0], listed(p.ISR))
		}
		return nil, reject(kerr.EligibleLeadersNotAvailable,
			"Eligible topic partition leaders are not available. None of the replicas %s is online.",
			listed(p.Replicas))
	}
	// The partition had no usable leader, and another replica has won. Keep that election, but report that the
	// preferred leader was not elected.
	if kind == preferred && g.leader != p.Replicas[0] {
		return r, reject(kerr.PreferredLeaderNotAvailable,
			"The preferred leader was not available. Replica %d is not eligible to lead; %d was elected instead.",
			p.Replicas[0], g.leader)
	}
	return r, nil
}
