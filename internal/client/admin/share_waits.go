package admin

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/sharewait"
	"ottla.dev/ottla/internal/metadata/operation"
)

// ShareWaits is what the leaders know of the records that wait for a share group's back-off or fixed delay.
type ShareWaits struct {
	// Delay is the group's fixed delay. Longest also has the back-offs of a record that needs every attempt, so it is 0
	// if no record waits.
	Delay, Longest time.Duration
	Partitions     map[model.TopicPartition]sharewait.Waits
	// Unsupported lists the brokers that ignore these configs, and Unknown the brokers that have not responded.
	Unsupported, Unknown []int32
}

// ReadShareWaits asks each live broker for the waiting records of a share group. It does not read the group's configs,
// because a broker of an earlier release would leave out the waits.
func (c *Client) ReadShareWaits(ctx context.Context, group string) (all ShareWaits) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout/ProbeShare)
	defer cancel()
	brokers, _, _ := readBrokers(ctx, AnyBroker(c.cl)) // without brokers, no wait is known
	brokers = slices.DeleteFunc(brokers, func(b Broker) bool { return b.State != "live" })
	responses := make([]sharewait.Response, len(brokers))
	errs := make([]error, len(brokers))
	var wg sync.WaitGroup
	for i, b := range brokers {
		wg.Go(func() {
			to := c.cl.Broker(int(b.ID))
			req := sharewait.Request{Group: group}
			responses[i], errs[i] = operation.Call[sharewait.Response](ctx, to, sharewait.Operation, req)
		})
	}
	wg.Wait()
	all.Partitions = map[model.TopicPartition]sharewait.Waits{}
	for i, resp := range responses {
		if errors.Is(errs[i], operation.ErrUnsupported) {
			all.Unsupported = append(all.Unsupported, brokers[i].ID)
		} else if errs[i] != nil {
			all.Unknown = append(all.Unknown, brokers[i].ID)
		}
		all.Delay = max(all.Delay, config.Span(resp.DelayMs, time.Millisecond))
		all.Longest = max(all.Longest, config.Span(resp.LongestMs, time.Millisecond))
		for _, p := range resp.Partitions {
			all.Partitions[model.TopicPartition{Topic: p.Topic, Partition: p.Partition}] = p.Waits
		}
	}
	return all
}

// Retention returns how long a topic keeps its records. ok is false if that is unknown, or if age deletes no record.
func (c *Client) Retention(ctx context.Context, topic string) (_ time.Duration, ok bool) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	values := c.configValues(ctx, kmsg.ConfigResourceTypeTopic, topic)
	ms, err := strconv.ParseInt(values["retention.ms"], 10, 64)
	deletes := strings.Contains(values["cleanup.policy"], "delete")
	return config.Span(ms, time.Millisecond), err == nil && ms >= 0 && deletes
}
