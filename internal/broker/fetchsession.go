package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
)

// A follower of 5,000 partitions, of which three get records, should not list all 5,000 in every Fetch request. With a
// fetch session (KIP-227) the leader remembers each partition's position, and a request lists only the changes. This
// file builds the replica fetcher's requests, and remembers what the leader has been sent.

// fetchSession mirrors the fetch session that the leader keeps for this fetcher.
type fetchSession struct {
	id, epoch int32
	sent      map[model.TopicIDPartition]position
}

// position is the state of one partition as sent in a Fetch request.
type position struct {
	epoch, last model.Epoch // current leader epoch, and epoch of the last local record
	offset      model.Offset
	start       model.Offset
}

// resetSession makes the next request start a new fetch session.
func (f *fetcher) resetSession() {
	f.session = fetchSession{}
	f.all = true
}

// each calls do for every partition whose position may have changed since the last request.
func (f *fetcher) each(ready map[model.TopicIDPartition]*followed, do func(model.TopicIDPartition, *followed)) {
	if f.all {
		for id, it := range ready {
			do(id, it)
		}
		return
	}
	// Only the partitions in the last response can have moved.
	for _, it := range f.touched {
		do(it.p.id(), it)
	}
}

// emptyRequest returns a Fetch request without partitions.
func (f *fetcher) emptyRequest() *kmsg.FetchRequest {
	s := f.b.cfg.Settings
	req := kmsg.NewPtrFetchRequest()
	req.ReplicaState.ID = int32(f.b.cfg.NodeID)
	req.ReplicaState.Epoch = int64(f.b.Epoch())
	req.MinBytes = s.Int(config.ReplicaFetchMinBytes)
	req.MaxBytes = s.Int(config.ReplicaFetchResponseMaxBytes)
	// Tell the leader not to wait for this follower: its disk is impaired (logdir_impaired.go), or the controller keeps
	// it out of the ISRs because of a broken link (unreachable.go).
	if f.impaired() || f.b.probes.cutOff.Load() {
		req.UnknownTags.Set(ottlatag.ImpairedFollower, nil)
	}
	return req
}

// request builds a Fetch request with the partitions whose position has changed, or with all of
// them in a new session.
func (f *fetcher) request(ready map[model.TopicIDPartition]*followed) *kmsg.FetchRequest {
	req := f.emptyRequest()
	req.SessionID = f.session.id
	req.SessionEpoch = f.session.epoch
	if f.session.sent == nil {
		f.session.sent = make(map[model.TopicIDPartition]position, len(ready))
	}
	topics := make(map[model.UUID]int)
	f.each(ready, func(id model.TopicIDPartition, it *followed) {
		at := it.position()
		it.fetchOffset = at.offset
		if old, ok := f.session.sent[id]; ok && old == at {
			return
		}
		f.session.sent[id] = at
		f.addPosition(req, topics, it, at)
	})
	if !f.all {
		return req
	}

	// Remove the paused and departed partitions from the session, or the leader would keep sending their records.
	var forgotten []model.TopicIDPartition
	for id := range f.session.sent {
		if ready[id] == nil {
			delete(f.session.sent, id)
			forgotten = append(forgotten, id)
		}
	}
	addForgotten(req, forgotten)
	return req
}

// addPosition adds a partition to a request. topics has the index of each topic in req.Topics.
func (f *fetcher) addPosition(req *kmsg.FetchRequest, topics map[model.UUID]int, it *followed, at position) {
	id := it.p.id()
	i, ok := topics[id.ID]
	if !ok {
		i = len(req.Topics)
		topics[id.ID] = i
		t := kmsg.NewFetchRequestTopic()
		t.TopicID = id.ID
		req.Topics = append(req.Topics, t)
	}
	rp := kmsg.NewFetchRequestTopicPartition()
	rp.Partition = id.Partition
	rp.CurrentLeaderEpoch = int32(at.epoch)
	rp.LastFetchedEpoch = int32(at.last)
	rp.FetchOffset = int64(at.offset)
	rp.LogStartOffset = int64(at.start)
	rp.PartitionMaxBytes = f.b.cfg.Settings.Int(config.ReplicaFetchMaxBytes)
	rp.ReplicaDirectoryID = it.p.Log().LogDir().ID()
	req.Topics[i].Partitions = append(req.Topics[i].Partitions, rp)
}

// addForgotten makes a request remove partitions from the leader's session or pipeline.
func addForgotten(req *kmsg.FetchRequest, ids []model.TopicIDPartition) {
	byTopic := make(map[model.UUID][]int32)
	for _, id := range ids {
		byTopic[id.ID] = append(byTopic[id.ID], id.Partition)
	}
	for id, parts := range byTopic {
		t := kmsg.NewFetchRequestForgottenTopic()
		t.TopicID = id
		t.Partitions = parts
		req.ForgottenTopics = append(req.ForgottenTopics, t)
	}
}

func (it *followed) position() position {
	last, ok := it.p.Log().LatestEpoch()
	if !ok {
		last = model.NoEpoch
	}
	return position{epoch: it.epoch, last: last, offset: it.p.Log().EndOffset(), start: it.p.Log().StartOffset()}
}
