package group

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// rejectStaleWriter fences a standby's changes of offsets. One that arrives after a promotion, or from a broker that no
// longer coordinates standbys, would replace newer offsets. The error is retriable, because this image may be the one
// that is stale.
func (m *Machine) rejectStaleWriter(img *image.Image, req kmsg.Request, sender coord.Client) (coord.Result, bool) {
	if !mirror.IsWriter(sender.ID) {
		return coord.Result{}, false
	}
	topics, rejection := offsetChange(img, req, kerr.CoordinatorLoadInProgress.Code)
	isStale := m.cfg.StandbyCoordinator == nil || sender.ID != mirror.WriterID(m.cfg.StandbyCoordinator(img))
	for _, name := range topics {
		topic, found := img.Topic(name)
		isStale = isStale || !found || mirror.OfTopic(img, topic.ID).State != mirror.Mirroring
	}
	return rejection, isStale && rejection.Response != nil
}

// offsetChange returns the topics in which a request changes offsets, and the result that rejects it with a code. For
// other requests, the result has no response.
func offsetChange(img *image.Image, req kmsg.Request, code int16) (topics []string, rejection coord.Result) {
	switch req := req.(type) {
	case *kmsg.OffsetCommitRequest:
		resp := kmsg.NewPtrOffsetCommitResponse()
		for _, t := range req.Topics {
			name := t.Topic
			if topic, missing := resolve(img, req.Version >= 10, t.Topic, t.TopicID); missing == nil {
				name = topic.Name
			}
			topics = append(topics, name)
			out := kmsg.OffsetCommitResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
			for _, p := range t.Partitions {
				rejected := kmsg.OffsetCommitResponseTopicPartition{Partition: p.Partition, ErrorCode: code}
				out.Partitions = append(out.Partitions, rejected)
			}
			resp.Topics = append(resp.Topics, out)
		}
		return topics, coord.Result{About: req.Group, Response: resp}
	case *kmsg.OffsetDeleteRequest:
		for _, t := range req.Topics {
			topics = append(topics, t.Topic)
		}
		return topics, coord.Result{About: req.Group, Response: &kmsg.OffsetDeleteResponse{ErrorCode: code}}
	case *kmsg.AlterShareGroupOffsetsRequest:
		for _, t := range req.Topics {
			topics = append(topics, t.Topic)
		}
		resp := &kmsg.AlterShareGroupOffsetsResponse{ErrorCode: code}
		return topics, coord.Result{About: req.GroupID, Response: resp}
	case *kmsg.DeleteShareGroupOffsetsRequest:
		for _, t := range req.Topics {
			topics = append(topics, t.Topic)
		}
		resp := &kmsg.DeleteShareGroupOffsetsResponse{ErrorCode: code}
		return topics, coord.Result{About: req.GroupID, Response: resp}
	}
	return nil, coord.Result{}
}
