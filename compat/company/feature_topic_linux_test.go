package company_test

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/wait"
)

// applicationTopic checks that an application keeps its login, its rights, its records and its group's offset.
func applicationTopic() feature {
	const (
		user      = "shop"
		topic     = "orders"
		forbidden = "salaries"
	)
	var written string
	order := func(c *cluster, at stage) {
		value := string(at)
		ctx, cancel := context.WithTimeout(c.t.Context(), wait.Limit)
		defer cancel()
		client := c.client(user, kgo.ConsumerGroup(user), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit())
		defer client.Close()
		check(c.t, client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
		written += value + "\n"

		fetches := client.PollRecords(ctx, 1)
		check(c.t, fetches.Err())
		if got := fetches.Records(); len(got) != 1 || string(got[0].Value) != value {
			c.t.Fatalf("the group did not continue with %q, but with %+v", value, got)
		}
		check(c.t, client.CommitUncommittedOffsets(ctx))

		if got := c.run("consume", topic, "--end", "--command-config", c.settings(user)); got != written {
			c.t.Errorf("%s has %q, want %q", topic, got, written)
		}
		err := client.ProduceSync(ctx, &kgo.Record{Topic: forbidden}).FirstErr()
		if !errors.Is(err, kerr.TopicAuthorizationFailed) {
			c.t.Errorf("a write to %s: got %v, want a denial", forbidden, err)
		}
	}
	return feature{
		name: "an application's topic",
		old: func(c *cluster) {
			c.run("topic", "create", topic, "--partitions", "1")
			c.run("topic", "create", forbidden)
			c.createApp(user, "--produce", topic, "--consume", topic)
			order(c, beforeUpgrade)
		},
		mixed: func(c *cluster, upgraded int) { order(c, duringUpgrade(upgraded)) },
		check: order,
	}
}
