package task

import (
	"context"
	"encoding/hex"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/repair"
)

var _ repair.TopicFinder = (*source)(nil)

// TopicIDs implements repair.TopicFinder. It sends its own request, because kadm may use cached metadata.
func (s *source) TopicIDs(ctx context.Context, topics []string) (cluster string, ids map[string]string, _ error) {
	return topicIDs(ctx, s.producer, topics)
}

func topicIDs(
	ctx context.Context, client kmsg.Requestor, topics []string,
) (cluster string, ids map[string]string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, staleTimeout)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	for _, name := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return "", nil, err
	}
	if resp.ClusterID != nil {
		cluster = *resp.ClusterID
	}
	ids = map[string]string{}
	for _, t := range resp.Topics {
		switch {
		case t.Topic == nil:
		case t.ErrorCode == kerr.UnknownTopicOrPartition.Code:
			ids[*t.Topic] = ""
		case t.ErrorCode == 0 && t.TopicID != [16]byte{}: // topics have no IDs before Kafka 2.8
			ids[*t.Topic] = hex.EncodeToString(t.TopicID[:])
		}
	}
	return cluster, ids, nil
}
