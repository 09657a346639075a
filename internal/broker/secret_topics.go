package broker

import (
	"context"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/secrettopic"
	"ottla.dev/ottla/internal/security/acl"
)

// markSecretTimeout is how long the marking of a secret topic waits for the controller.
const markSecretTimeout = 3 * time.Second

// ServeSecretTopics adds the operations of package secrettopic. catchUp waits until the broker has applied the
// metadata that is committed.
func (b *Broker) ServeSecretTopics(table *operation.Table, catchUp func(context.Context) error) {
	operation.Handle(table, secrettopic.ListOperation, operation.CheckedByHandler, b.listSecretTopics)
	operation.Handle(table, secrettopic.MarkOperation, operation.CheckedByHandler,
		func(ctx context.Context, caller operation.Caller, req secrettopic.Request) (bool, error) {
			return b.markSecretTopic(ctx, caller, req, catchUp)
		})
}

func (b *Broker) listSecretTopics(_ context.Context, caller operation.Caller, _ struct{}) (secrettopic.Marks, error) {
	marks := secrettopic.Of(b.Image())
	if !caller.MaySee(acl.Describe, acl.Cluster, acl.ClusterName) {
		maps.DeleteFunc(marks.Stated, func(topic string, _ bool) bool {
			return !caller.MaySee(acl.Describe, acl.Topic, topic)
		})
	}
	return marks, nil
}

func (b *Broker) markSecretTopic(
	ctx context.Context, caller operation.Caller, req secrettopic.Request, catchUp func(context.Context) error,
) (isStated bool, _ error) {
	if !caller.May(acl.Read, acl.Topic, req.Topic) || !caller.May(acl.Write, acl.Topic, req.Topic) {
		return false, operation.Errorf(kerr.TopicAuthorizationFailed,
			"that needs Read and Write on the topic %.250q", req.Topic)
	}
	ctx, cancel := context.WithTimeout(ctx, markSecretTimeout)
	defer cancel()
	if _, known := b.Image().Topic(req.Topic); !known {
		_ = catchUp(ctx) // the service has just created the topic; with an old image, it tries again later
	}
	img := b.Image()
	configs := img.Config(image.ConfigResource{Type: image.TopicConfig, Name: req.Topic})
	topic, exists := img.Topic(req.Topic)
	switch {
	case configs[secrettopic.Key] != "":
		return true, nil
	case !exists || !defaults.Adopted(img):
		return false, nil
	// Otherwise any producer could hide its topic from the readers of all topics.
	case topic.NumPartitions() != 1 || configs["cleanup.policy"] != "compact":
		return false, operation.Errorf(kerr.InvalidRequest,
			"a service can mark only a topic with one partition and its own cleanup.policy=compact")
	}
	who := caller.Identity()
	change := secrettopic.Change{Request: req, Principal: who.Principal.String(), Groups: who.Groups.Names()}
	if err := b.askController(ctx, ottlatag.MarkSecret, change, &isStated); err != nil {
		return false, err
	}
	_ = catchUp(ctx) // so that the mark applies here before the service writes a password
	return isStated, nil
}
