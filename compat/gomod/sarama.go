package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

// saramaClient implements client with IBM's sarama library. Its value is the broker's address.
type saramaClient struct{ addr string }

func (c saramaClient) static() bool { return true }

func saramaConfig() *sarama.Config {
	cfg := sarama.NewConfig()
	cfg.Version = sarama.MaxVersion
	cfg.Producer.Return.Successes = true
	cfg.Producer.Partitioner = sarama.NewManualPartitioner
	cfg.Producer.Idempotent = true
	cfg.Producer.RequiredAcks = sarama.WaitForAll
	cfg.Net.MaxOpenRequests = 1
	cfg.Producer.Flush.Frequency = 20 * time.Millisecond
	cfg.Consumer.Return.Errors = true
	cfg.Consumer.Offsets.Initial = sarama.OffsetOldest
	cfg.Consumer.Offsets.AutoCommit.Enable = false
	cfg.Consumer.MaxWaitTime = 50 * time.Millisecond
	cfg.Consumer.Group.Session.Timeout = 20 * time.Second
	cfg.Consumer.Group.Heartbeat.Interval = 300 * time.Millisecond
	return cfg
}

func (c saramaClient) produce(topic, codec string, rs []record) error {
	cfg := saramaConfig()
	if err := cfg.Producer.Compression.UnmarshalText([]byte(codec)); err != nil {
		return err
	}
	p, err := sarama.NewSyncProducer(strings.Split(c.addr, ","), cfg)
	if err != nil {
		return err
	}
	defer p.Close()
	var all []*sarama.ProducerMessage
	for _, r := range rs {
		m := &sarama.ProducerMessage{Topic: topic, Partition: r.partition, Timestamp: r.at}
		if r.key != nil {
			m.Key = sarama.ByteEncoder(r.key)
		}
		if r.value != nil {
			m.Value = sarama.ByteEncoder(r.value)
		}
		for _, h := range r.headers {
			m.Headers = append(m.Headers, sarama.RecordHeader{Key: []byte(h.name), Value: h.value})
		}
		all = append(all, m)
	}
	err = p.SendMessages(all)
	if all := sarama.ProducerErrors(nil); errors.As(err, &all) {
		return all[0].Err
	}
	return err
}

func (c saramaClient) consume(topic, level string) (rs []record, err error) {
	cfg := saramaConfig()
	cfg.Consumer.Return.Errors = false
	if level == "read_committed" {
		cfg.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	cl, err := sarama.NewClient([]string{c.addr}, cfg)
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	consumer, err := sarama.NewConsumerFromClient(cl)
	if err != nil {
		return nil, err
	}
	partitions, err := consumer.Partitions(topic)
	if err != nil {
		return nil, err
	}
	// sarama marks a broker as open before it starts to connect, so concurrent first requests can fail
	// with ErrNotConnected. Asking for the end offsets one at a time opens every connection.
	ends := map[int32]int64{}
	for _, p := range partitions {
		ends[p], err = cl.GetOffset(topic, p, sarama.OffsetNewest)
		if err != nil {
			return nil, err
		}
	}
	var mu sync.Mutex // guards rs and err
	var reading sync.WaitGroup
	for _, p := range partitions {
		reading.Go(func() {
			some, e := saramaRead(consumer, topic, p, ends[p])
			mu.Lock()
			defer mu.Unlock()
			rs = append(rs, some...)
			err = errors.Join(err, e)
		})
	}
	reading.Wait()
	return rs, err
}

// saramaRead reads a partition up to its end offset. The last offset may be a transaction marker,
// which consumers do not see, so it stops at the last offset or when no more records arrive.
func saramaRead(consumer sarama.Consumer, topic string, p int32, end int64) (rs []record, err error) {
	if end == 0 {
		return nil, nil
	}
	pc, err := consumer.ConsumePartition(topic, p, sarama.OffsetOldest)
	if err != nil {
		return nil, err
	}
	defer pc.AsyncClose()
	for {
		select {
		case m := <-pc.Messages():
			r := record{partition: p, offset: m.Offset, at: m.Timestamp, key: m.Key, value: m.Value}
			for _, h := range m.Headers {
				r.headers = append(r.headers, header{string(h.Key), h.Value})
			}
			rs = append(rs, r)
			if r.offset >= end-1 {
				return rs, nil
			}
		case <-time.After(time.Second):
			return rs, nil
		}
	}
}

// saramaMember is sarama's consumer group handler for one group member.
type saramaMember struct {
	*member
	mu      sync.Mutex
	session sarama.ConsumerGroupSession // the current group session; guarded by mu
}

func (h *saramaMember) Setup(s sarama.ConsumerGroupSession) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.session = s
	return nil
}

func (h *saramaMember) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h *saramaMember) ConsumeClaim(s sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	h.gain(claim.Partition())
	defer h.lose(claim.Partition())
	for m := range claim.Messages() {
		h.saw(m.Value)
		s.MarkMessage(m, "")
	}
	return nil
}

func saramaStrategy(protocol string) (sarama.BalanceStrategy, error) {
	switch protocol {
	case "range":
		return sarama.NewBalanceStrategyRange(), nil
	case "roundrobin":
		return sarama.NewBalanceStrategyRoundRobin(), nil
	case "sticky":
		return sarama.NewBalanceStrategySticky(), nil
	case "cooperative":
		return cooperative()
	}
	return nil, fmt.Errorf("no assignor %s", protocol)
}

func (c saramaClient) join(group, topic, protocol, instance string) (*member, error) {
	cfg := saramaConfig()
	strategy, err := saramaStrategy(protocol)
	if err != nil {
		return nil, err
	}
	cfg.Consumer.Group.Rebalance.GroupStrategies = []sarama.BalanceStrategy{strategy}
	cfg.Consumer.Group.InstanceId = instance
	g, err := sarama.NewConsumerGroup([]string{c.addr}, group, cfg)
	if err != nil {
		return nil, err
	}
	h := &saramaMember{member: newMember()}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		for err := range g.Errors() {
			h.fail(err)
		}
	}()
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			if err := g.Consume(ctx, []string{topic}, h); err != nil && !errors.Is(err, sarama.ErrClosedConsumerGroup) {
				h.fail(err)
				return
			}
		}
	}()
	h.commit = func() error {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.session.Commit()
		return nil
	}
	h.close = func() error {
		cancel()
		<-done
		return g.Close()
	}
	return h.member, nil
}

func (c saramaClient) offsetFor(topic string, at time.Time) (int64, error) {
	cl, err := sarama.NewClient([]string{c.addr}, saramaConfig())
	if err != nil {
		return 0, err
	}
	defer cl.Close()
	return cl.GetOffset(topic, 0, at.UnixMilli())
}

func (c saramaClient) first(topic string, offset int64) (string, error) {
	consumer, err := sarama.NewConsumer([]string{c.addr}, saramaConfig())
	if err != nil {
		return "", err
	}
	defer consumer.Close()
	pc, err := consumer.ConsumePartition(topic, 0, offset)
	if errors.Is(err, sarama.ErrOffsetOutOfRange) { // sarama leaves the offset reset to the application
		pc, err = consumer.ConsumePartition(topic, 0, sarama.OffsetOldest)
	}
	if err != nil {
		return "", err
	}
	defer pc.Close()
	select {
	case m := <-pc.Messages():
		return string(m.Value), nil
	case err := <-pc.Errors():
		return "", err
	case <-time.After(time.Minute):
		return "", errors.New("no record in a minute")
	}
}

func (c saramaClient) code(err error) int {
	if e := sarama.ErrNoError; errors.As(err, &e) {
		return int(e)
	}
	return -1
}

// saramaCopier copies its assigned partitions, four records per transaction.
type saramaCopier struct {
	mu              sync.Mutex // serializes transactions and guards the fields below
	p               sarama.SyncProducer
	id, group, to   string
	n               int
	copied, aborted int
	stop            func()
}

func (c saramaClient) copy(id, group, from, to string, n int) error {
	cfg := saramaConfig()
	cfg.Producer.Transaction.ID = id
	p, err := sarama.NewSyncProducer([]string{c.addr}, cfg)
	if err != nil {
		return err
	}
	defer p.Close()
	cfg = saramaConfig()
	cfg.Consumer.IsolationLevel = sarama.ReadCommitted
	g, err := sarama.NewConsumerGroup([]string{c.addr}, group, cfg)
	if err != nil {
		return err
	}
	defer g.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	h := &saramaCopier{p: p, id: id, group: group, to: to, n: n, stop: cancel}
	for ctx.Err() == nil {
		if err := g.Consume(ctx, []string{from}, h); err != nil {
			return err
		}
	}
	if h.copied != n {
		return fmt.Errorf("%d of %d records copied", h.copied, n)
	}
	fmt.Printf("copied %d, aborted %d\n", h.copied, h.aborted)
	return nil
}

func (h *saramaCopier) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (h *saramaCopier) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h *saramaCopier) ConsumeClaim(_ sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for first := range claim.Messages() {
		batch := []*sarama.ConsumerMessage{first}
		for len(batch) < 4 {
			select {
			case m, ok := <-claim.Messages():
				if ok {
					batch = append(batch, m)
					continue
				}
			default:
			}
			break
		}
		for {
			done, err := h.transact(batch)
			if err != nil {
				return err
			}
			if done {
				break
			}
		}
	}
	return nil
}

// transact copies, in one transaction, those records of a batch that have not been copied yet. It
// then commits or aborts the transaction.
func (h *saramaCopier) transact(batch []*sarama.ConsumerMessage) (bool, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	batch = batch[:min(len(batch), h.n-h.copied)]
	if len(batch) == 0 {
		return true, nil
	}
	if err := h.p.BeginTxn(); err != nil {
		return false, err
	}
	for _, m := range batch {
		value := h.id + " " + string(m.Value)
		_, _, err := h.p.SendMessage(&sarama.ProducerMessage{
			Topic:     h.to,
			Partition: m.Partition,
			Value:     sarama.StringEncoder(value),
		})
		if err != nil {
			return false, err
		}
	}
	if err := h.p.AddMessageToTxn(batch[len(batch)-1], h.group, nil); err != nil {
		return false, err
	}
	if h.aborted < 3 && h.copied >= 4*h.aborted {
		h.aborted++
		return false, h.p.AbortTxn()
	}
	if err := h.p.CommitTxn(); err != nil {
		return false, err
	}
	if h.copied += len(batch); h.copied == h.n {
		h.stop()
	}
	return true, nil
}

// saramaAdmin implements admin with sarama.
type saramaAdmin struct{ sarama.ClusterAdmin }

func (c saramaClient) admin() (admin, error) {
	a, err := sarama.NewClusterAdmin([]string{c.addr}, saramaConfig())
	return saramaAdmin{a}, err
}

func (a saramaAdmin) create(topic string, partitions, replicas int) (bool, error) {
	err := a.CreateTopic(topic,
		&sarama.TopicDetail{NumPartitions: int32(partitions), ReplicationFactor: int16(replicas)}, false)
	if errors.Is(err, sarama.ErrTopicAlreadyExists) {
		return false, nil
	}
	return err == nil, err
}

func (a saramaAdmin) topics() (names []string, err error) {
	all, err := a.ListTopics()
	for name := range all {
		names = append(names, name)
	}
	return names, err
}

func (a saramaAdmin) partitions(topic string) (int, error) {
	all, err := a.DescribeTopics([]string{topic})
	if err != nil {
		return 0, err
	}
	return len(all[0].Partitions), nil
}

func (a saramaAdmin) groups() (names []string, err error) {
	all, err := a.ListConsumerGroups()
	for name := range all {
		names = append(names, name)
	}
	return names, err
}

func (a saramaAdmin) state(group string) (string, error) {
	all, err := a.DescribeConsumerGroups([]string{group})
	if err != nil {
		return "", err
	}
	return strings.TrimSpace(all[0].State), nil
}

func (a saramaAdmin) forget(group string) error { return a.DeleteConsumerGroup(group) }
func (a saramaAdmin) delete(topic string) error { return a.DeleteTopic(topic) }
func (a saramaAdmin) close() error              { return a.Close() }
