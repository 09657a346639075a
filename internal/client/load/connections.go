package load

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/sys/retry"
)

// connPlan is the broker address and the partitions of one connection.
type connPlan struct {
	addr  string
	parts []int32
}

// planConns distributes connections over the leaders, and each leader's partitions over its
// connections. Every leader gets at least one connection. If there are more connections than
// partitions, connections share partitions.
func planConns(leaders map[int32]string, connections int) []connPlan {
	led := map[string][]int32{}
	for _, part := range slices.Sorted(maps.Keys(leaders)) {
		led[leaders[part]] = append(led[leaders[part]], part)
	}
	addrs := slices.Sorted(maps.Keys(led))
	connections = max(connections, len(addrs))
	var all []connPlan
	for i, addr := range addrs {
		n := (connections - i + len(addrs) - 1) / len(addrs)
		parts := led[addr]
		for j := range n {
			p := connPlan{addr: addr}
			for k := j % len(parts); k < len(parts); k += n {
				p.parts = append(p.parts, parts[k])
			}
			all = append(all, p)
		}
	}
	return all
}

// topic holds the leader, start offset and end offset of each partition at the start of a run.
type topic struct {
	leaders    map[int32]string
	start, end map[int32]int64
	dialer     dialer
}

// describeTopic fetches a topic's leaders and offsets from the cluster.
func (c *Cluster) describeTopic(ctx context.Context, name string) (*topic, error) {
	client, err := kgo.NewClient(c.Options...)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	t := &topic{leaders: c.Leaders, start: map[int32]int64{}, end: map[int32]int64{}, dialer: newDialer(client)}
	if t.leaders != nil {
		return t, nil
	}
	adm := kadm.NewClient(client)
	meta, err := adm.Metadata(ctx, name)
	if err == nil {
		err = meta.Topics[name].Err
	}
	if err != nil {
		return nil, fmt.Errorf("topic %s: %w", name, err)
	}
	addrs := map[int32]string{}
	for _, b := range meta.Brokers {
		addrs[b.NodeID] = net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port)))
	}
	t.leaders = map[int32]string{}
	for _, p := range meta.Topics[name].Partitions {
		if p.Err != nil || addrs[p.Leader] == "" {
			return nil, fmt.Errorf("topic %s, partition %d has no leader: %w", name, p.Partition, errors.Join(p.Err))
		}
		t.leaders[p.Partition] = addrs[p.Leader]
	}
	for _, list := range []struct {
		offsets func(context.Context, ...string) (kadm.ListedOffsets, error)
		to      map[int32]int64
	}{{adm.ListStartOffsets, t.start}, {adm.ListEndOffsets, t.end}} {
		listed, err := list.offsets(ctx, name)
		if err = errors.Join(err, listed.Error()); err != nil {
			return nil, fmt.Errorf("topic %s: %w", name, err)
		}
		listed.Each(func(o kadm.ListedOffset) { list.to[o.Partition] = o.Offset })
	}
	return t, nil
}

// Make creates a topic and waits until each partition has a leader. It leaves an existing topic
// unchanged.
func (c *Cluster) Make(
	ctx context.Context, name string, partitions int32, factor int16, configs map[string]*string,
) error {
	// By default the client would return cached metadata for several seconds.
	client, err := kgo.NewClient(append(slices.Clip(c.Options), kgo.MetadataMinAge(10*time.Millisecond))...)
	if err != nil {
		return err
	}
	defer client.Close()
	adm := kadm.NewClient(client)
	topics, err := adm.ListTopics(ctx, name)
	if err != nil || topics.Has(name) {
		return err
	}
	spec := admin.TopicSpec{Name: name, Partitions: partitions, ReplicationFactor: factor, Configs: configs}
	if _, err := admin.CreateTopic(ctx, client, admin.CreateOptions{}, spec); err != nil {
		return fmt.Errorf("topic %s: %w", name, err)
	}
	for range retry.Every(5 * time.Millisecond).Loop(ctx) {
		topics, err = adm.ListTopics(ctx, name)
		if err == nil && hasLeaders(topics[name]) {
			return nil
		}
	}
	return errors.Join(ctx.Err(), err)
}

// hasLeaders reports whether every partition of t has a leader.
func hasLeaders(t kadm.TopicDetail) bool {
	for _, p := range t.Partitions {
		if p.Err != nil || p.Leader < 0 {
			return false
		}
	}
	return t.Err == nil && len(t.Partitions) > 0
}

// rawWorkers opens the raw connections for a benchmark run, which bypass the client library, and
// returns their workers.
func (l *Load) rawWorkers(ctx context.Context, c *Cluster, t *recorder) (*workerPool, error) {
	topic, err := c.describeTopic(ctx, l.Topic)
	if err != nil {
		return nil, err
	}
	w := &workerPool{}
	add := func(addr string, j job, at *pacer, depth int) error {
		conn, err := topic.dialer.connect(ctx, addr)
		if err != nil {
			return err
		}
		w.close = append(w.close, func() { _ = conn.Close() })
		wk := newWorker(t, conn, j, at, depth)
		if p, ok := j.(*producer); ok && l.Acks == 0 {
			wk.noAck = &p.perRequest
		}
		w.work = append(w.work, wk.run)
		return nil
	}
	switch l.Kind {
	case Consume:
		err = l.readers(t, topic, l.Connections, nil, add)
	case Produce:
		err = l.writers(t, topic, nil, add)
	case Latency:
		sends := &sendLog{records: int64(l.records()), first: topic.end, due: map[int32][]time.Duration{}}
		for range l.Consumers {
			err = errors.Join(err, l.readers(t, topic, 1, sends, add))
		}
		err = errors.Join(err, l.writers(t, topic, sends, add))
	}
	if err != nil {
		for _, f := range w.close {
			f()
		}
	}
	return w, err
}

// readers adds consumers that divide the partitions among themselves.
func (l *Load) readers(
	t *recorder, topic *topic, connections int, sends *sendLog, add func(string, job, *pacer, int) error,
) error {
	from := topic.start
	if sends != nil {
		from = topic.end
	}
	for _, p := range planConns(topic.leaders, connections) {
		at := map[int32]int64{}
		for _, part := range p.parts {
			at[part] = from[part]
		}
		c := newConsumer(l, t, at, sends)
		free := &pacer{t: t}
		if sends != nil {
			free.hasMore = func() bool { return sends.hasUnread(p.parts, c.read.Load()) }
		}
		if err := add(p.addr, c, free, 1); err != nil {
			return err
		}
	}
	return nil
}

// writers adds producers that divide the rate among themselves.
func (l *Load) writers(t *recorder, topic *topic, sends *sendLog, add func(string, job, *pacer, int) error) error {
	records, err := l.encode()
	if err != nil {
		return err
	}
	connections := l.Connections
	if sends != nil {
		connections = min(connections, len(topic.leaders)) // sendLog requires one producer per partition
	}
	all := planConns(topic.leaders, connections)
	if sends != nil {
		sends.writers.Store(int32(len(all)))
	}
	for i, p := range all {
		err := add(
			p.addr,
			newProducer(l, t, p.parts, records, sends),
			t.pacer(l.Rate/float64(l.records()), i, len(all)),
			l.Depth,
		)
		if err != nil {
			return err
		}
	}
	return nil
}
