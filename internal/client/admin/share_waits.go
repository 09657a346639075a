package admin

import (
	"context"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/sharewait"
)

// ShareWaits is what the leaders know of the records that wait for a share group's back-off or fixed delay.
type ShareWaits struct {
	// Delay is the group's fixed delay. Longest also has the back-offs of a record that needs every attempt, so it is 0
	// if no record waits.
	Delay, Longest time.Duration
	Lock           time.Duration // how long a member may hold a record
	Partitions     map[model.TopicPartition]sharewait.Waits
	Unanswered     // a broker that is Unsupported ignores these configs
}

// ReadShareWaits asks each live broker for the waiting records of a share group. It does not read the group's configs,
// because a broker of Apache Kafka would leave out the waits.
func (c *Client) ReadShareWaits(ctx context.Context, group string) ShareWaits {
	return c.ReadShareWaitsOf(ctx, []string{group})[group]
}

// ReadShareWaitsOf is ReadShareWaits for many groups.
func (c *Client) ReadShareWaitsOf(ctx context.Context, groups []string) map[string]ShareWaits {
	all := make(map[string]ShareWaits, len(groups))
	for names := range slices.Chunk(groups, sharewait.MaxGroups) {
		req := sharewait.Request{Group: names[0], Others: names[1:]}
		// If the brokers cannot be listed, no wait is known.
		responses, missing, _ := askLive[*sharewait.Response](ctx, c, sharewait.Operation, req)
		all[req.Group] = sumWaits(responses, missing)
		for _, group := range req.Others {
			others := make([]*sharewait.Response, len(responses))
			for i, resp := range responses {
				others[i] = resp.Others[group]
			}
			if slices.Contains(others, nil) { // a broker leaves out a group that the user may not describe
				all[group] = c.ReadShareWaits(ctx, group)
			} else {
				all[group] = sumWaits(others, missing)
			}
		}
	}
	return all
}

func sumWaits(responses []*sharewait.Response, missing Unanswered) ShareWaits {
	all := ShareWaits{Unanswered: missing, Partitions: map[model.TopicPartition]sharewait.Waits{}}
	for _, resp := range responses {
		all.Delay = max(all.Delay, config.Span(resp.DelayMs, time.Millisecond))
		all.Longest = max(all.Longest, config.Span(resp.LongestMs, time.Millisecond))
		all.Lock = max(all.Lock, config.Span(resp.LockMs, time.Millisecond))
		for _, p := range resp.Partitions {
			all.Partitions[model.TopicPartition{Topic: p.Topic, Partition: p.Partition}] = p.Waits
		}
	}
	return all
}
