package consumer

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
)

const (
	// DefaultSessionTimeout is how long the members of a crashed proxy stall their groups. Kafka's default of 45 seconds
	// is for clients on distant networks, and the proxy runs inside a node.
	DefaultSessionTimeout = 10 * time.Second
	// heartbeatInterval is how soon a member notices a rebalance.
	heartbeatInterval = time.Second
	// metadataAge is how soon a member notices a new topic or partition.
	metadataAge = 10 * time.Second
)

// A member is the membership of the group for one subscription.
type member struct {
	consumer  *Consumer
	topics    []string // sorted names, or one regular expression
	isPattern bool
	client    *kgo.Client
	abandon   context.CancelFunc

	// Consumer.mu guards the other fields.
	rebalancing bool
	revoked     partitions // given up for the current rebalance
	revokedIn   int32      // the generation that had them
	trouble     trouble
}

// Subscribe joins the group for topics, which need not exist yet, in place of the previous topics. An empty list is the
// same as Unsubscribe.
func (c *Consumer) Subscribe(ctx context.Context, topics []string) error {
	if len(topics) == 0 {
		c.Unsubscribe()
		return nil
	}
	return c.subscribe(ctx, &member{consumer: c, topics: slices.Compact(slices.Sorted(slices.Values(topics)))})
}

// SubscribePattern is Subscribe for the present and future topics that match a pattern, except for internal topics.
func (c *Consumer) SubscribePattern(ctx context.Context, pattern *regexp.Regexp) error {
	return c.subscribe(ctx, &member{consumer: c, topics: []string{pattern.String()}, isPattern: true})
}

func (c *Consumer) subscribe(ctx context.Context, m *member) (err error) {
	if m.rebalancing, err = m.hasTopics(ctx); err != nil {
		return err
	}
	return c.join(m)
}

// hasTopics reports whether a subscribed topic exists. Until then, franz-go does not join, and there is no assignment
// to wait for.
func (m *member) hasTopics(ctx context.Context) (bool, error) {
	c := m.consumer
	if m.isPattern {
		topics, err := c.matching(ctx, regexp.MustCompile(m.topics[0]))
		return len(topics) > 0, err
	}
	var metadata *fetch.Metadata
	err := c.persist(ctx, func(ctx context.Context) (err error) {
		metadata, err = c.describe(ctx, m.topics)
		return err
	})
	exists := func(topic string) bool { return len(metadata.Topic(topic).Leaders) > 0 }
	return err == nil && slices.ContainsFunc(m.topics, exists), err
}

// Subscription returns the subscribed topics, sorted. For a pattern, they are the topics that match now.
func (c *Consumer) Subscription(ctx context.Context) ([]string, error) {
	c.mu.Lock()
	m := c.member
	c.mu.Unlock()
	switch {
	case m == nil:
		return nil, nil
	case m.isPattern:
		return c.matching(ctx, regexp.MustCompile(m.topics[0]))
	}
	return slices.Clone(m.topics), nil
}

// Unsubscribe gives up all partitions, also manually assigned ones, after an automatic commit.
func (c *Consumer) Unsubscribe() {
	c.Confirm()
	c.releaseAll()
}

// releaseAll is Unsubscribe without the application's request.
func (c *Consumer) releaseAll() {
	c.control.Lock()
	defer c.control.Unlock()
	c.release(nil)
}

// release gives up all partitions, and replaces the member with next, which may be nil. The caller holds c.control.
func (c *Consumer) release(next *member) {
	c.mu.Lock()
	m := c.member
	former := c.partitions
	c.member = next
	c.partitions = partitions{}
	c.settling = true
	c.notify()
	c.mu.Unlock()

	c.autoCommit(m, former)
	if m != nil {
		m.leave()
	}
}

func (c *Consumer) join(m *member) error {
	c.control.Lock()
	defer c.control.Unlock()
	c.mu.Lock()
	current := c.member
	isManual := current == nil && len(c.partitions) > 0
	c.mu.Unlock()
	switch {
	case c.ctx.Err() != nil:
		return ErrClosed
	case isManual || current != nil && current.isPattern != m.isPattern:
		return ErrMixed
	case current != nil && slices.Equal(current.topics, m.topics):
		return nil // some clients subscribe before every poll
	}
	c.Confirm()
	c.release(m)
	return c.startMember(m)
}

// startMember starts the member that release has installed. The caller holds c.control.
func (c *Consumer) startMember(m *member) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	err := m.start()
	if err != nil {
		c.member = nil
	}
	c.notify()
	return err
}

// start creates the member's client, which is nil until then. The caller holds Consumer.control and Consumer.mu.
func (m *member) start() (err error) {
	ctx, cancel := context.WithCancel(context.Background())
	m.abandon = cancel
	session := cmp.Or(m.consumer.cfg.SessionTimeout, DefaultSessionTimeout)
	type offsets = map[string]map[int32]kgo.Offset
	opts := append(slices.Clip(m.consumer.options),
		kgo.WithContext(ctx),
		kgo.ConsumerGroup(m.consumer.cfg.Group),
		kgo.ConsumeTopics(m.topics...),
		// Java's and librdkafka's consumers prefer range by default, and franz-go's offers only cooperative-sticky.
		kgo.Balancers(kgo.RangeBalancer(), kgo.RoundRobinBalancer(), kgo.CooperativeStickyBalancer()),
		kgo.SessionTimeout(session),
		kgo.HeartbeatInterval(min(heartbeatInterval, session/3)),
		kgo.MetadataMaxAge(metadataAge),
		kgo.DisableAutoCommit(),
		kgo.OnPartitionsAssigned(m.onAssigned),
		kgo.OnPartitionsRevoked(m.onRevoked),
		kgo.WithHooks(m),
		// Without offsets, this client fetches nothing.
		kgo.AdjustFetchOffsetsFn(func(context.Context, offsets) (offsets, error) { return offsets{}, nil }),
	)
	if m.isPattern {
		opts = append(opts, kgo.ConsumeRegex())
	}
	if m.client, err = kgo.NewClient(opts...); err != nil {
		cancel()
	}
	return err
}

// update calls f under Consumer.mu, unless the subscription has ended.
func (m *member) update(f func(*Consumer)) {
	c := m.consumer
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.member == m {
		f(c)
		c.notify()
	}
}

func (m *member) onAssigned(_ context.Context, client *kgo.Client, added map[string][]int32) {
	_, generation := client.GroupMetadata()
	m.update(func(c *Consumer) {
		for _, name := range flatten(added) {
			// A rebalance can come between a poll and its commit. A partition that returns in the very next generation
			// has had no other reader, so it keeps its position and repeats no record.
			p := m.revoked[name]
			if p == nil || generation > m.revokedIn+1 {
				p = newPartition(name)
			}
			c.partitions[name] = p
		}
		m.revoked = nil
		m.rebalancing = false
		m.trouble = trouble{}
	})
}

func (m *member) onRevoked(_ context.Context, client *kgo.Client, taken map[string][]int32) {
	revoked := partitions{}
	m.update(func(c *Consumer) {
		for _, name := range flatten(taken) {
			if p := c.partitions[name]; p != nil {
				revoked[name] = p
				delete(c.partitions, name)
			}
		}
		m.revoked = revoked
		_, m.revokedIn = client.GroupMetadata()
		m.rebalancing = true
	})
	m.consumer.autoCommit(m, revoked)
}

// OnGroupManageError implements kgo.HookGroupManageError. The member has lost its partitions, and will join again.
func (m *member) OnGroupManageError(err error) {
	m.update(func(c *Consumer) {
		c.partitions = partitions{}
		c.settling = c.settling || !m.rebalancing
		m.revoked = nil
		m.rebalancing = true
		m.trouble.note(fmt.Errorf("cannot join group %q: %w", c.cfg.Group, c.explain("", err)),
			errclass.Rejoinable(err))
	})
}

// failure returns the error that keeps the member out of its group, such as a denial. The caller holds Consumer.mu.
func (m *member) failure() error {
	if m.client != nil {
		// franz-go also queues each error for a poll, without a limit.
		m.client.PollFetches(nil) //nolint:staticcheck // a nil context makes the call return at once
	}
	if m.trouble.permanent {
		return m.trouble.err
	}
	return nil
}

// awaitAssignment waits until no rebalance is under way.
func (c *Consumer) awaitAssignment(ctx context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.member != nil && c.member.rebalancing {
		if err := c.member.failure(); err != nil {
			return err
		}
		if ctx.Err() != nil {
			return errRebalancing
		}
		c.awaitChange(ctx)
	}
	return nil
}

func flatten(byTopic map[string][]int32) (names []model.TopicPartition) {
	for topic, numbers := range byTopic {
		for _, number := range numbers {
			names = append(names, model.TopicPartition{Topic: topic, Partition: number})
		}
	}
	return names
}
