package standbysim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// total is the sum of the balances of each pair of accounts.
	total = 1000
	// roundTimeout is how long an application waits for one round before it starts again.
	roundTimeout = 10 * time.Second
)

// A load is the applications of one cluster: an idempotent producer, one of transfers, and a group that transforms.
type load struct {
	*ledger
	site       *site
	inputID    model.UUID
	partitions atomic.Pointer[[]partition]

	// ending is when the applications finish their rounds, and killed is when they do not.
	ending, killed context.Context
	end, kill      context.CancelFunc
	// endGroup ends only the group.
	endGroup context.CancelFunc
	running  sync.WaitGroup
}

func (w *world) startLoad() {
	l := &load{ledger: w.ledger, site: w.source, inputID: w.inputID}
	l.partitions.Store(new(w.source.partitions()))
	l.killed, l.kill = context.WithCancel(w.ctx)
	l.ending, l.end = context.WithCancel(l.killed)
	grouping, endGroup := context.WithCancel(l.ending)
	l.endGroup = endGroup
	timeout := kgo.TransactionTimeout(6 * time.Second)
	l.start(l.ending, w.stream(), (*application).write)
	l.start(l.ending, w.stream(), (*application).transfer, kgo.TransactionalID("transfers"), timeout)
	l.start(grouping, w.stream(), (*application).transform, kgo.TransactionalID(group), timeout,
		kgo.ConsumerGroup(group), kgo.ConsumeTopics(input), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.SessionTimeout(pick(w, 4*time.Second, 15*time.Second)), kgo.HeartbeatInterval(time.Second),
		kgo.RebalanceTimeout(4*time.Second))
	w.load = l
	w.note("the applications start in %s", w.source.name)
}

// The ways to stop the applications.
const (
	gracefully = false
	abruptly   = true
)

func (w *world) stopLoad(abrupt bool) {
	if w.load == nil {
		return
	}
	w.load.end()
	if abrupt {
		w.load.kill()
	}
	w.load.running.Wait()
	w.load.kill()
	w.load = nil
	w.note("the applications have stopped")
}

// An application is a process that ends at its first error.
type application struct {
	*load
	ctx    context.Context
	rng    *rand.Rand
	client *kgo.Client
	// member and generation are those with which it has got its first input.
	member     string
	generation int32
}

// start repeats the rounds of an application until a context ends.
func (l *load) start(until context.Context, rng *rand.Rand, round func(*application) error, opts ...kgo.Opt) {
	l.running.Go(func() {
		for until.Err() == nil {
			a := &application{load: l, rng: rng}
			if err := a.run(until, round, opts); err != nil {
				l.log.note("an application fails: %v", err)
			}
			_ = retry.Sleep(until, time.Second)
		}
	})
}

func (a *application) run(until context.Context, round func(*application) error, opts []kgo.Opt) error {
	a.client = a.site.client(opts...)
	ctx, cancel := context.WithCancel(a.killed)
	a.ctx = ctx
	var closing sync.WaitGroup
	defer closing.Wait()
	defer cancel()
	closing.Go(func() {
		<-ctx.Done()
		a.client.Close() // nothing else ends a write that is in flight
	})
	deadline := time.AfterFunc(roundTimeout, cancel)
	defer deadline.Stop()
	id, _, err := a.client.ProducerID(ctx)
	if err == nil {
		a.noteProducer(a.site, id)
	}
	for err == nil && until.Err() == nil {
		deadline.Reset(roundTimeout)
		err = round(a)
		_ = retry.Sleep(until, a.upTo(time.Second))
	}
	return err
}

func (a *application) upTo(limit time.Duration) time.Duration {
	return time.Duration(a.rng.Int64N(int64(limit)))
}

func (a *application) partitionsOf(topic string) []partition {
	return slices.DeleteFunc(slices.Clone(*a.partitions.Load()), func(p partition) bool { return p.Topic != topic })
}

func (a *application) write() error {
	var records []*kgo.Record
	for range 1 + a.rng.IntN(4) {
		topic := pickWith(a.rng, events, table, input)
		r := newRecord(pickWith(a.rng, a.partitionsOf(topic)...), fmt.Sprint("k", a.rng.IntN(4)), "value")
		if topic == table && a.rng.IntN(4) == 0 {
			r.Value = nil
		}
		records = append(records, r)
	}
	return a.send(a.ctx, a.site, a.client, nil, records...)
}

// transfer gives two accounts in different partitions new balances. Those of an aborted transfer do not add up.
func (a *application) transfer() error {
	all := a.partitionsOf(accounts)
	first := a.rng.IntN(len(all) - 1)
	pair := fmt.Sprint(first, "-", a.rng.IntN(2))
	commit := a.rng.IntN(4) > 0
	balances := []int{a.rng.IntN(total), total}
	if commit {
		balances[1] -= balances[0]
	}
	if err := a.client.BeginTransaction(); err != nil {
		return err
	}
	txn := &transaction{}
	for i, balance := range balances {
		if err := a.send(a.ctx, a.site, a.client, txn, newRecord(all[first+i], pair, fmt.Sprint(balance))); err != nil {
			return err
		}
		_ = retry.Sleep(a.ctx, pickWith(a.rng, 0, a.upTo(time.Second)))
	}
	return a.finish(txn, commit)
}

func (a *application) finish(txn *transaction, commit bool) error {
	a.locked(func() { txn.committing = commit })
	err := a.client.EndTransaction(a.ctx, kgo.TransactionEndTry(commit))
	if err == nil && commit {
		a.locked(func() { txn.committed = time.Now() })
	}
	return err
}

// transform writes an output for each input, whose key is the input's ID. It sometimes aborts, and tries again.
func (a *application) transform() error {
	poll, cancel := context.WithTimeout(a.ctx, time.Second)
	defer cancel()
	inputs := a.client.PollFetches(poll).Records()
	if len(inputs) == 0 {
		return a.ctx.Err()
	}
	if a.member == "" { // so a rebalance ends the application
		a.member, a.generation = a.client.GroupMetadata()
	}
	for commit := false; !commit; {
		var outputs []*kgo.Record
		for _, r := range inputs {
			outputs = append(outputs, newRecord(pickWith(a.rng, a.partitionsOf(output)...), idOf(r), "output"))
		}
		txn := &transaction{}
		if err := a.client.BeginTransaction(); err != nil {
			return err
		}
		if err := a.send(a.ctx, a.site, a.client, txn, outputs...); err != nil {
			return err
		}
		if err := a.addOffsets(inputs); err != nil {
			return err
		}
		_ = retry.Sleep(a.ctx, a.upTo(300*time.Millisecond))
		commit = a.rng.IntN(6) > 0
		if err := a.finish(txn, commit); err != nil {
			return err
		}
	}
	return nil
}

// addOffsets adds the offsets after some records to the transaction. A kgo.GroupTransactSession would wait for a
// rebalance on a mutex, which stops fake time.
func (a *application) addOffsets(records []*kgo.Record) error {
	add := kmsg.NewPtrAddOffsetsToTxnRequest()
	add.TransactionalID = group
	add.Group = group
	var err error
	if add.ProducerID, add.ProducerEpoch, err = a.client.ProducerID(a.ctx); err != nil {
		return err
	}
	added, err := add.RequestWith(a.ctx, a.client)
	if err != nil || added.ErrorCode != 0 {
		return cmp.Or(err, errors.New("the offsets are not added"))
	}
	commit := kmsg.NewPtrTxnOffsetCommitRequest()
	commit.TransactionalID = group
	commit.Group = group
	commit.ProducerID = add.ProducerID
	commit.ProducerEpoch = add.ProducerEpoch
	commit.MemberID = a.member
	commit.Generation = a.generation
	next := map[int32]kmsg.TxnOffsetCommitRequestTopicPartition{}
	for _, r := range records {
		next[r.Partition] = kmsg.TxnOffsetCommitRequestTopicPartition{
			Partition: r.Partition, Offset: r.Offset + 1, LeaderEpoch: r.LeaderEpoch,
		}
	}
	commit.Topics = []kmsg.TxnOffsetCommitRequestTopic{
		{Topic: input, TopicID: a.inputID, Partitions: slices.Collect(maps.Values(next))},
	}
	committed, err := commit.RequestWith(a.ctx, a.client)
	if err != nil {
		return err
	}
	for _, p := range committed.Topics[0].Partitions {
		err = cmp.Or(err, kerr.ErrorForCode(p.ErrorCode))
	}
	return err
}

// probe writes a record to each partition of a cluster, and returns them.
func (w *world) probe(s *site, client *kgo.Client) (records []*kgo.Record) {
	for _, p := range s.partitions() {
		records = append(records, newRecord(p, fmt.Sprint("probe ", time.Now().UnixNano()), "probe"))
	}
	defer time.AfterFunc(recoveryTime, client.Close).Stop()
	w.awaitProducerID(client)
	if err := w.send(w.ctx, s, client, nil, records...); err != nil {
		w.fatal("M6: %s does not accept writes: %v", s.name, err)
	}
	return records
}

// awaitProducerID must precede a write to several brokers. Their goroutines would otherwise wait for the ID on a mutex,
// which stops fake time.
func (w *world) awaitProducerID(client *kgo.Client) {
	w.await("a producer ID", func() error {
		_, _, err := client.ProducerID(w.ctx)
		return err
	})
}
