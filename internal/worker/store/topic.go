package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/sys/retry"
)

const retryPause = 100 * time.Millisecond

// Use describes what a Kafka client was doing, to explain its errors.
type Use = client.Use

// Topic describes a topic to create if it is missing.
type Topic struct {
	Name              string
	Partitions        int32 // -1 for the broker's default
	ReplicationFactor int16 // -1 for the broker's default
	Configs           map[string]string

	// These apply only to an internal topic, as in statetopic.Spec. So does a ReplicationFactor of 0.
	Transactional bool
	Witness       string
	Log           *slog.Logger
	Waiting       func(error)
}

// Create creates a topic for the records of a connector, unless it exists.
func (t Topic) Create(ctx context.Context, admin *kadm.Client) error {
	configs := map[string]*string{}
	for name, value := range t.Configs {
		configs[name] = &value
	}
	resp, err := admin.CreateTopic(ctx, t.Partitions, t.ReplicationFactor, configs, t.Name)
	for errclass.Retriable(err) && retry.Sleep(ctx, retryPause) == nil { // such as while a controller is elected
		resp, err = admin.CreateTopic(ctx, t.Partitions, t.ReplicationFactor, configs, t.Name)
	}
	if errclass.Denied(err) {
		if topics, _ := admin.ListTopics(ctx, t.Name); topics.Has(t.Name) && topics[t.Name].Err == nil {
			return nil
		}
		return fmt.Errorf(
			"cannot create topic %s: %w (the principal needs Create on topic %[1]s, or access to it if it exists)",
			t.Name,
			err,
		)
	}
	if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return fmt.Errorf("cannot create topic %s: %w %s", t.Name, err, resp.ErrMessage)
	}
	return nil
}

// TopicConfig returns a config of a topic, or "" if the principal may not read it.
func TopicConfig(ctx context.Context, admin *kadm.Client, topic, name string) string {
	resources, _ := admin.DescribeTopicConfigs(ctx, topic) // optional: Connect does not require this permission
	for _, r := range resources {
		for _, c := range r.Configs {
			if c.Key == name {
				return c.MaybeValue()
			}
		}
	}
	return ""
}

// InitProducer obtains the producer ID of a transactional client, which fences earlier producers
// with the same transactional ID and ends their transaction.
func InitProducer(ctx context.Context, producer *kgo.Client) error {
	for {
		_, _, err := producer.ProducerID(ctx)
		if !errclass.RetriableTransaction(err) || retry.Sleep(ctx, retryPause) != nil {
			return err
		}
	}
}
