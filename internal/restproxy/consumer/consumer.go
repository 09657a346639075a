// Package consumer is the Kafka consumer behind a consumer instance of the REST Proxy. It knows nothing of HTTP.
//
// A fetched record has not reached the application yet: the response can be full, the record may not fit the format,
// or the client can disconnect. A partition's position therefore moves only after Response.Send has succeeded, and
// only positions are committed, unless the caller lists offsets itself. An automatic commit also waits until the client
// has confirmed the response; see confirm.go.
//
// franz-go keeps the membership of the group, in the background, so an idle consumer never delays a rebalance. Package
// fetch reads the records, and only on behalf of a poll. franz-go's own fetching would limit only the compressed size
// of what it buffers, and ignores a seek in a partition that has neither a committed offset nor a polled record.
//
// A Consumer is safe for concurrent use. Its locks are taken in the order control, turn, mu.
//
// To run the main tests of this package:
//
//	go test ./internal/restproxy/consumer ./internal/restproxy
package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
)

const (
	// bufferBytes limits the memory of fetched records. Each leader can exceed its share by one batch.
	bufferBytes = 4 << 20
	// maxBatchBytes limits one batch after decompression.
	maxBatchBytes = 32 << 20
	// requestTimeout limits an operation with its retries, and the wait for an assignment.
	requestTimeout = 10 * time.Second
	// releaseTimeout limits an automatic commit, and leaving the group.
	releaseTimeout = 5 * time.Second
)

var (
	// ErrClosed means that Close was called before or during an operation.
	ErrClosed = errors.New("the consumer is closed")
	// ErrMixed means that the consumer already selects its partitions in another way.
	ErrMixed = errors.New("topics, a topic pattern and assigned partitions are mutually exclusive; " +
		"delete the subscription first")
	// ErrNoSubscription is the error of a poll before Subscribe or Assign.
	ErrNoSubscription = errors.New("the consumer is not subscribed to any topics or assigned any partitions")
	// ErrNotAssigned is the error of a seek in a partition that the consumer does not read.
	ErrNotAssigned = errors.New("no current assignment for partition")
	// ErrNoPosition means that a partition needs a reset, which ResetNone forbids.
	ErrNoPosition = errors.New("auto.offset.reset is none, so set a position")
	// ErrNoTopic means that an operation names a topic that does not exist.
	ErrNoTopic = errors.New("topic not found")
	// ErrNoPartition means that an operation names a partition that its topic does not have.
	ErrNoPartition = errors.New("partition not found")
)

// Reset is a value of auto.offset.reset.
type Reset string

// Where a partition starts if it has no committed offset, or if its position is out of range.
const (
	ResetLatest   Reset = "latest"
	ResetEarliest Reset = "earliest"
	ResetNone     Reset = "none"
)

// Config describes a consumer.
type Config struct {
	// Client has the options that connect to the cluster as the consumer's owner.
	Client     []kgo.Opt
	Group      string
	Reset      Reset
	Isolation  fetch.Isolation
	AutoCommit bool
	Log        *slog.Logger
	// SessionTimeout is session.timeout.ms, or 0 for DefaultSessionTimeout.
	SessionTimeout time.Duration
}

// A Consumer reads the partitions that its group or its caller assigns.
type Consumer struct {
	cfg    Config
	client atomic.Pointer[kgo.Client] // for all requests but the member's
	login  login
	ctx    context.Context // ends when Close starts
	cancel context.CancelFunc
	jobs   sync.WaitGroup

	// control is held while the subscription, the manual assignment or the credentials change.
	control sync.Mutex
	options []kgo.Opt // of the next member; guarded by control
	// turn is held during a delivery or a commit. A client can commit as soon as it has read a response, before Send
	// has returned; the commit then waits for the new positions. Commits also cannot overtake each other.
	turn chan struct{}

	mu         sync.Mutex
	changed    chan struct{} // closed and replaced by notify
	member     *member       // nil without a subscription
	partitions partitions
	fetching   map[int32]bool // the leaders with a request in flight
	settling   bool           // the next poll waits for the assignment and each partition's first fetch
	deliveries int64
	lastCommit time.Time
}

// New returns a consumer without partitions, which must be closed. It sends no request.
func New(cfg Config) (*Consumer, error) {
	c := &Consumer{
		cfg:        cfg,
		turn:       make(chan struct{}, 1),
		changed:    make(chan struct{}),
		partitions: partitions{},
		fetching:   map[int32]bool{},
		lastCommit: time.Now(),
	}
	if err := c.connect(cfg.Client); err != nil {
		return nil, err
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c, nil
}

// Close ends the waiting operations, makes the last automatic commit and leaves the group.
func (c *Consumer) Close() {
	c.cancel()
	c.releaseAll()
	c.client.Load().Close()
	c.jobs.Wait()
}

// Assign replaces the manual assignment. A partition that the consumer already has keeps its position, and a new one
// starts at the group's committed offset. An empty list is the same as Unsubscribe.
func (c *Consumer) Assign(ctx context.Context, names []model.TopicPartition) error {
	if len(names) == 0 {
		c.Unsubscribe()
		return nil
	}
	err := c.persist(ctx, func(ctx context.Context) error {
		_, err := c.describeExisting(ctx, names)
		return err
	})
	if err != nil {
		return err
	}
	c.control.Lock()
	defer c.control.Unlock()
	c.Confirm()
	former, err := c.replaceAssignment(names)
	if err == nil {
		c.autoCommit(nil, former)
	}
	return err
}

func (c *Consumer) replaceAssignment(names []model.TopicPartition) (former partitions, _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return nil, ErrClosed
	}
	if c.member != nil {
		return nil, ErrMixed
	}
	former = c.partitions
	c.partitions = partitions{}
	for _, name := range names {
		c.partitions[name] = cmp.Or(former[name], newPartition(name))
	}
	c.settling = true
	c.notify()
	return former, nil
}

// Assignment returns the consumer's partitions, sorted. It waits for a rebalance to end.
func (c *Consumer) Assignment(ctx context.Context) ([]model.TopicPartition, error) {
	if err := c.persist(ctx, c.awaitAssignment); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.SortedFunc(maps.Keys(c.partitions), model.TopicPartition.Compare), nil
}

// notify wakes the operations that wait for a change of the state. The caller holds c.mu.
func (c *Consumer) notify() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// inTurn calls f while it holds c.turn.
func (c *Consumer) inTurn(ctx context.Context, f func() error) error {
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
		return f()
	case <-ctx.Done():
		return fmt.Errorf("waiting for another request of this consumer: %w", ctx.Err())
	}
}

// untilClosed calls f with a context that Close also ends.
func (c *Consumer) untilClosed(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	err := f(ctx)
	if err != nil && c.ctx.Err() != nil {
		return ErrClosed
	}
	return err
}
