// Package store reads and writes Kafka Connect's three internal topics: configs, offsets and
// status. Each is compacted, and every worker keeps its latest values in memory. The formats are
// those of Apache Kafka Connect; see docs/formats/connect.md.
//
// To run the main tests of this package:
//
//	go test ./internal/client/statetopic ./internal/worker
package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/statetopic"
)

// closeTimeout limits each step of Close that needs the cluster.
const closeTimeout = 5 * time.Second

// idleFetchWait is how long a fetch waits for records. Shorter waits would cost most of an idle worker's CPU time.
const idleFetchWait = 2 * time.Second

// log is the common part of Configs, Offsets and Statuses. It creates a compacted topic, passes each committed record
// to its owner's apply function, and writes records. A write reaches the state in memory only when it is read back, so
// a caller that must see earlier writes calls Sync first.
//
// If the topic is deleted or truncated, reading stops, and a record that marks the loss is written to the topic.
// Without it, the next worker would take an empty offsets topic for a new installation, and sources would silently
// start over.
type log struct {
	topic    string
	spec     statetopic.Spec
	options  []kgo.Opt
	follower *statetopic.Follower

	clientMu sync.Mutex
	client   *kgo.Client // for writes; not replaced once the follower has stopped

	mu      sync.Mutex // also guards the state that apply builds
	changed chan struct{}
}

// open creates the topic if it is missing and starts to read it. It calls apply, with l.mu held,
// for each record.
func (l *log) open(ctx context.Context, opts []kgo.Opt, spec statetopic.Spec, apply func(*kgo.Record)) (err error) {
	l.topic = spec.Name
	l.spec = spec
	l.options = opts
	l.changed = make(chan struct{})
	l.client, err = l.newClient()
	if err != nil {
		return err
	}
	if err = l.prepare(ctx); err == nil {
		l.follower, err = statetopic.Follow(statetopic.Config{
			Topic:   l.topic,
			Log:     spec.Log,
			Options: opts,
			Writes:  true,
			MaxWait: idleFetchWait,
			Apply:   func(records []*kgo.Record) { l.applyAll(records, apply) },
		})
	}
	if err != nil {
		l.client.Close()
		return err
	}
	// The ends are not needed, but listing them waits until the partitions of a new topic have leaders.
	if _, err := l.follower.Ends(ctx, fetch.ReadUncommitted); err != nil {
		l.Close()
		return l.readError(err)
	}
	return nil
}

// prepare creates the topic if it is missing. If a related topic, spec.Witness, already has records, the missing topic
// must have been deleted while no worker ran, and prepare marks the loss.
func (l *log) prepare(ctx context.Context) error {
	info, err := statetopic.Prepare(ctx, l.client, l.spec)
	if err != nil || !info.Replaced {
		return err
	}
	cause := fmt.Errorf("%w before a worker started, since %s has records", fetch.ErrTopicDeleted, l.spec.Witness)
	return statetopic.MarkLoss(ctx, l.connect, &statetopic.LostError{Topic: l.topic, Err: l.withUndeleteSteps(cause)})
}

func (t Topic) spec() statetopic.Spec {
	return statetopic.Spec{
		Name:          t.Name,
		Partitions:    t.Partitions,
		Replicas:      t.ReplicationFactor,
		Transactional: t.Transactional,
		Configs:       t.Configs,
		Witness:       t.Witness,
		Log:           t.Log,
		Waiting:       t.Waiting,
	}
}

func (l *log) connect(more ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(slices.Concat(l.options, more)...)
}

func (l *log) newClient() (*kgo.Client, error) {
	return l.connect(kgo.DefaultProduceTopic(l.topic), kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.AllowIdempotentProduceCancellation())
}

func (l *log) currentClient() *kgo.Client {
	l.clientMu.Lock()
	defer l.clientMu.Unlock()
	return l.client
}

// replaceClient replaces a client that has been denied a producer ID. That client would never request an ID again, even
// after the ACLs have been corrected.
func (l *log) replaceClient(denied *kgo.Client) {
	l.clientMu.Lock()
	defer l.clientMu.Unlock()
	// A concurrent write may have replaced the client already. After Close, nothing would close a new client.
	if l.client != denied || l.follower.Err() != nil {
		return
	}
	if next, err := l.newClient(); err == nil { // the options have been valid before
		l.client = next
		denied.Close()
	}
}

func (l *log) applyAll(records []*kgo.Record, apply func(*kgo.Record)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range records {
		apply(r)
	}
	close(l.changed)
	l.changed = make(chan struct{})
}

// Topic returns the name of the topic.
func (l *log) Topic() string { return l.topic }

// Changed returns a channel that is closed when more records have been read.
func (l *log) Changed() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changed
}

// Sync waits until everything that was written before the call has been read. That includes
// waiting for the outcome of open transactions.
func (l *log) Sync(ctx context.Context) error {
	return l.readError(l.follower.Sync(ctx, fetch.ReadUncommitted))
}

// Done returns a channel that is closed when reading has stopped: after Close, or because the topic was truncated or
// deleted. The values in memory then no longer match the topic, and Sync fails.
func (l *log) Done() <-chan struct{} { return l.follower.Done() }

// Err returns why reading has stopped, or nil.
func (l *log) Err() error { return l.readError(l.follower.Err()) }

// Problem returns why the topic cannot be read or written, or nil. It does no I/O.
func (l *log) Problem() error { return l.follower.Problem() }

// readError adds the remedy to an error that reports lost records.
func (l *log) readError(err error) error {
	if statetopic.IsLost(err) {
		return fmt.Errorf("%w; a restart continues with what the topic has now, "+
			"so check the connectors' configs and offsets", l.withUndeleteSteps(err))
	}
	return err
}

// withUndeleteSteps adds to the error for a deleted topic how to bring the topic back. The steps include removing a new
// topic of the same name, because Close and any starting worker create one.
func (l *log) withUndeleteSteps(err error) error {
	if !errors.Is(err, fetch.ErrTopicDeleted) {
		return err
	}
	return fmt.Errorf("%w; to bring it back on an Ottla cluster, stop all workers, remove the topic that they have "+
		"created in its place with `ottla topic delete --erase %s`, and run `ottla topic undelete %[2]s`", err, l.topic)
}

// write produces records and waits for their acknowledgements.
func (l *log) write(ctx context.Context, records ...*kgo.Record) error {
	client := l.currentClient()
	err := statetopic.Produce(ctx, client, records...)
	if errors.Is(err, kerr.ClusterAuthorizationFailed) {
		l.replaceClient(client)
	}
	return err
}

// Close stops reading. If the topic has lost records, Close marks that in the topic, because the next worker could not
// detect the loss from the remaining records.
func (l *log) Close() {
	l.follower.Close()
	client := l.currentClient()
	defer client.Close()
	lost, isLost := errors.AsType[*statetopic.LostError](l.follower.Err())
	if !isLost {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	// The topic may have to be created again. Skip the usual checks of its settings, because the mark is still needed
	// after a wrong setting has been corrected.
	spec := l.spec
	spec.Ordered = false
	spec.Witness = ""
	spec.AnyPolicy = true
	_, err := statetopic.Prepare(ctx, client, spec)
	if err == nil {
		marked := statetopic.LostError{Topic: l.topic, Err: l.withUndeleteSteps(lost.Err)}
		err = statetopic.MarkLoss(ctx, l.connect, &marked)
	}
	if err != nil && spec.Log != nil {
		spec.Log.Warn("cannot record the loss, so later workers may not report it", "topic", l.topic, "error", err)
	}
}
