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

// This file has helpers that the worker and its tasks share, to create a topic, read its config and initialize a
// transactional producer. They retry temporary errors, and work for a principal that may only use topics which an
// administrator has created.

const retryPause = 100 * time.Millisecond

// Use describes what a Kafka client was doing, to explain its errors.
type Use = client.Use

// Topic describes a topic to create if it is missing.
type Topic struct {
	Name              string
	Partitions        int32 // -1 for the broker's default
	ReplicationFactor int16 // -1 for the broker's default
	Configs           map[string]string

	// These fields apply only to Connect's internal topics, as does a ReplicationFactor of 0; see statetopic.Spec.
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
	var resp kadm.CreateTopicResponse
	// Retry, for example, while a controller is elected.
	err := retry.Every(retryPause).Do(ctx, errclass.Retriable, func() (err error) {
		resp, err = admin.CreateTopic(ctx, t.Partitions, t.ReplicationFactor, configs, t.Name)
		return err
	})
	// A principal without the Create permission is denied even if the topic exists, which is then no error.
	if errclass.Denied(err) {
		if topics, _ := admin.ListTopics(ctx, t.Name); topics.Has(t.Name) && topics[t.Name].Err == nil {
			return nil
		}
		return fmt.Errorf(
			"cannot create topic %s: %w (the principal needs Create on topic %[1]s, or access to it if it exists)",
			t.Name, err)
	}
	if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return fmt.Errorf("cannot create topic %s: %w %s", t.Name, err, resp.ErrMessage)
	}
	return nil
}

// TopicConfig returns the value of a topic's config, or "" if it cannot be read, for example for lack of permission.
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
	return retry.Every(retryPause).Do(ctx, errclass.RetriableTransaction, func() error {
		_, _, err := producer.ProducerID(ctx)
		return err
	})
}
