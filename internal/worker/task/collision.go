package task

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/model"
)

const collisionTimeout = 10 * time.Second

// errCollision is wrapped by the error for a record whose topic name collides with another topic.
var errCollision = errors.New("topic names in Kafka must differ in more than '.' and '_'")

// collisions finds topic names that Kafka would refuse to create. If old.topic exists, for example, a source cannot
// write to old_topic. The producer would find that out too late: its failure stops the whole task, and does not name
// the other topic. source.admit therefore checks each new name first, and rejects only the records for that topic.
//
// The zero value is ready for use.
type collisions struct {
	accepted map[string]string // by model.CollisionKey
	rejected map[string]error  // by name; a topic stays here until the task restarts
}

// check returns an error that wraps errCollision, or nil. It leaves all other problems to the producer.
func (c *collisions) check(ctx context.Context, admin *kadm.Client, name string) error {
	if c.accepted == nil {
		c.accepted = map[string]string{}
		c.rejected = map[string]error{}
	}
	if err := c.rejected[name]; err != nil {
		return err
	}
	// The task's own topics come first, because the producer may not have created them yet.
	key := model.CollisionKey(name)
	other, taken := c.accepted[key]
	cause := fmt.Sprintf("Topic '%s' collides with existing topic: %s", name, other)
	if !taken || other == name {
		cause = collisionInCluster(ctx, admin, name)
	}
	if cause == "" {
		c.accepted[key] = name
		return nil
	}
	c.rejected[name] = fmt.Errorf("cannot create the topic (%s), because %w", cause, errCollision)
	return c.rejected[name]
}

// collisionInCluster tries to create a missing topic in validate-only mode. It returns the controller's message, which
// names the colliding topic, or "" if no collision is known.
func collisionInCluster(ctx context.Context, admin *kadm.Client, name string) string {
	const brokerDefault = -1
	if !strings.ContainsAny(name, "._") {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, collisionTimeout)
	defer cancel()
	// Check first that the topic is missing. Otherwise a principal without the Create permission would cause a denied
	// request for each of its existing topics.
	topics, err := admin.ListTopics(ctx, name)
	if err != nil || !errors.Is(topics[name].Err, kerr.UnknownTopicOrPartition) {
		return ""
	}
	results, _ := admin.ValidateCreateTopics(ctx, brokerDefault, brokerDefault, nil, name)
	if result := results[name]; errors.Is(result.Err, kerr.InvalidTopicException) {
		return result.ErrMessage
	}
	return ""
}
