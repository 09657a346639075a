package topics

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/admin"
	"ottla.dev/ottla/internal/console/inventory"
	"ottla.dev/ottla/internal/console/web"
)

// describe returns the current metadata of one topic, and the live brokers.
func describe(r *web.Request, name string) (*inventory.Topic, []kmsg.MetadataResponseBroker, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	resp, err := req.RequestWith(r.Ctx, r.Kafka)
	if err != nil {
		return nil, nil, err
	}
	if len(resp.Topics) != 1 || resp.Topics[0].Topic == nil {
		return nil, nil, admin.TopicError(name, admin.ErrNoResult)
	}
	t := resp.Topics[0]
	if err = kerr.ErrorForCode(t.ErrorCode); err == nil && len(t.Partitions) == 0 {
		err = kerr.UnknownTopicOrPartition
	}
	if err != nil {
		return nil, nil, &web.StatusError{Status: web.Status(err), Err: admin.TopicError(name, err)}
	}
	return inventory.NewTopic(t), resp.Brokers, nil
}
