package workcheck

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sql/session"
)

const (
	// fetchBytes is the size of each fetch but the first of a partition, which returns one batch.
	fetchBytes = 256 << 10
	// maxBatchBytes limits a decompressed batch, because a topic that is only sampled may hold anything.
	maxBatchBytes = 16 << 20
)

// cluster is what the readers use in one round.
type cluster struct {
	broker Broker
	image  *image.Image
	conn   *connection
	halted func() (session.Lapses, model.NodeID) // Watcher.HaltedTopics
}

func (c cluster) hasTopic(name string) bool {
	_, found := c.image.Topic(name)
	return found
}

// A connection is a client that exists only while rounds use it.
type connection struct {
	options []kgo.Opt

	mu     sync.Mutex
	client *kgo.Client
	used   bool
}

func (c *connection) get() (_ *kgo.Client, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.used = true
	if c.client == nil {
		c.client, err = kgo.NewClient(slices.Concat(c.options, []kgo.Opt{
			kgo.ClientID("ottla-health"),
			kgo.DisableClientMetrics(),
			kgo.MaxDecompressBatchBytes(maxBatchBytes),
			kgo.AlwaysRetryEOF(), // a broker that is stopping closes new connections
		})...)
	}
	return c.client, err
}

// closeIfUnused is called between rounds.
func (c *connection) closeIfUnused() {
	if !c.used {
		c.close()
	}
	c.used = false
}

func (c *connection) close() {
	if c.client != nil {
		c.client.Close()
		c.client = nil
	}
}

// A tail reads the committed records that a topic has received since the last call. It never waits for more.
//
// A broker has one for each compacted topic that may be a service's, so it must cost nothing between calls, and stop
// after one batch of a user's topic. A statetopic.Follower keeps two clients and every key, and statetopic.Read starts
// from the first record each time.
type tail struct {
	name string
	// skipsHistory makes the first call only find the end of each partition.
	skipsHistory bool

	id        model.UUID
	positions map[int32]fetch.Position
	client    *kgo.Client // of topic
	topic     *fetch.Topic
}

// read passes the new records to apply, until that fails. A missing topic has none.
func (t *tail) read(ctx context.Context, at cluster, apply func(*kgo.Record) error) error {
	topic, found := at.image.Topic(t.name)
	if !found {
		return nil
	}
	if topic.ID != t.id {
		t.id = topic.ID
		t.positions = map[int32]fetch.Position{}
		t.client = nil
	}
	for partition := range topic.Partitions() {
		if err := t.readPartition(ctx, at, partition, apply); err != nil {
			return fmt.Errorf("cannot read topic %s: %w", t.name, err)
		}
	}
	return nil
}

// restart forgets the positions. A tail that skips the history then does not take a backlog for new records.
func (t *tail) restart() { clear(t.positions) }

// connect makes t.topic use the client of this round.
func (t *tail) connect(at cluster) error {
	client, err := at.conn.get()
	if err == nil && client != t.client {
		t.client = client
		t.topic = fetch.NewTopic(fetch.Via(client), t.name)
	}
	return err
}

func (t *tail) readPartition(ctx context.Context, at cluster, partition int32, apply func(*kgo.Record) error) error {
	if err := t.connect(at); err != nil {
		return err
	}
	for {
		from, started := t.positions[partition]
		opts := fetch.Options{MaxBytes: fetchBytes}
		if !started {
			from = fetch.At(fetch.Earliest)
			opts.MaxBytes = 1
		}
		result := t.topic.Fetch(ctx, partition, from, opts)
		if result.Err != nil {
			return result.Err
		}
		end := result.End(fetch.ReadCommitted)
		if !started && t.skipsHistory {
			t.positions[partition] = fetch.At(end)
			return nil
		}
		if err := t.decode(&result, apply); err != nil {
			return err
		}
		t.positions[partition] = result.Cursor.Position()
		if result.Next() >= end {
			return nil
		}
	}
}

func (t *tail) decode(result *fetch.Result, apply func(*kgo.Record) error) error {
	var records []*kgo.Record
	fetch.Via(t.client).NewDecoder(maxBatchBytes).Decode(result, func(_ fetch.Kind, batch []*kgo.Record) {
		records = append(records, batch...)
	})
	for _, r := range records {
		if err := apply(r); err != nil {
			return err
		}
	}
	return result.Err
}

// readFirst is read for the first partition of a topic, which this broker has. It sends no request if there is nothing
// new, so that a service without work costs nothing.
func (t *tail) readFirst(ctx context.Context, at cluster, apply func(*kgo.Record) error) error {
	end, local := at.broker.HighWatermark(model.TopicPartition{Topic: t.name})
	if local && int64(end) == t.positions[0].Offset {
		return nil
	}
	if t.positions == nil { // the watcher replaces the tail of a topic that has another ID
		t.positions = map[int32]fetch.Position{}
	}
	if err := t.readPartition(ctx, at, 0, apply); err != nil {
		return fmt.Errorf("cannot read topic %s: %w", t.name, err)
	}
	return nil
}
