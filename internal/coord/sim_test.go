package coord_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/coord/group"
	"ottla.dev/ottla/internal/coord/txn"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/test/seed"
)

// simLog simulates a partition with leader changes, disk failures and slow followers. Records below
// the high watermark are never lost.
type simLog struct {
	mu      sync.Mutex
	rand    *rand.Rand
	data    []batch.Batch
	end     model.Offset
	high    model.Offset
	epoch   model.Epoch
	refuse  int  // how many of the next appends fail
	broken  int  // how many of the next reads fail
	stalled bool // the high watermark does not advance
	waiting []simWait
}

type simWait struct {
	at model.Offset
	f  func(error)
}

var (
	errDisk   = errors.New("disk full")
	errLeader = errors.New("not the leader")
)

// Append behaves like package storage: a failure is reported immediately or later, and the
// callbacks may run before Append returns.
func (l *simLog) Append(
	batches []batch.Batch, epoch model.Epoch, written func(model.Offset, error), committed func(error),
) {
	l.mu.Lock()
	defer l.mu.Unlock()
	err := error(nil)
	switch {
	case epoch != l.epoch:
		err = errLeader
	case l.refuse > 0:
		l.refuse--
		err = errDisk
	}
	if err == nil {
		for _, b := range batches {
			b = slices.Clone(b)
			b.SetBaseOffset(l.end)
			l.end = b.NextOffset()
			l.data = append(l.data, b)
		}
		l.waiting = append(l.waiting, simWait{l.end, committed})
	}
	end := l.end
	time.AfterFunc(l.delay(), func() {
		written(end, err)
		time.AfterFunc(l.lag(), l.replicate)
	})
}

// delay returns a random disk latency, often zero.
func (l *simLog) delay() time.Duration {
	return time.Duration(max(0, l.rand.IntN(8)-4)) * time.Millisecond
}

func (l *simLog) lag() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.delay()
}

// replicate moves the high watermark to the end, unless it is stalled.
func (l *simLog) replicate() {
	l.mu.Lock()
	if !l.stalled {
		l.high = l.end
	}
	ready := l.takeLocked(func(w simWait) bool { return w.at <= l.high })
	l.mu.Unlock()
	for _, w := range ready {
		w.f(nil)
	}
}

func (l *simLog) takeLocked(which func(simWait) bool) (out []simWait) {
	l.waiting = slices.DeleteFunc(l.waiting, func(w simWait) bool {
		if which(w) {
			out = append(out, w)
			return true
		}
		return false
	})
	return out
}

// move simulates a leader change. Waiters are failed, and uncommitted records are lost if lose is
// set.
func (l *simLog) move(lose bool) model.Epoch {
	l.mu.Lock()
	l.epoch++
	for lose && l.end > l.high {
		last := l.data[len(l.data)-1]
		l.data = l.data[:len(l.data)-1]
		l.end = last.BaseOffset()
	}
	l.high = min(l.high, l.end)
	all := l.takeLocked(func(simWait) bool { return true })
	epoch := l.epoch
	l.mu.Unlock()
	for _, w := range all {
		w.f(errLeader)
	}
	time.AfterFunc(l.lag(), l.replicate)
	return epoch
}

func (l *simLog) Committed(offset model.Offset, f func(error)) {
	l.mu.Lock()
	wait := l.high < offset
	if wait {
		l.waiting = append(l.waiting, simWait{offset, f})
	}
	l.mu.Unlock()
	if !wait {
		f(nil)
	}
}

func (l *simLog) Read(from model.Offset, _ int64) ([]byte, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.broken > 0 {
		l.broken--
		return nil, errDisk
	}
	i, found := slices.BinarySearchFunc(l.data, from, func(b batch.Batch, at model.Offset) int {
		return cmp.Compare(b.BaseOffset(), at)
	})
	if !found && i > 0 && l.data[i-1].NextOffset() > from {
		i--
	}
	if i < len(l.data) {
		return slices.Clone(l.data[i]), nil
	}
	return nil, nil
}

func (l *simLog) Admit(model.Producer, uint64) error { return nil }
func (l *simLog) AdmitMarker(m coord.Marker) error   { return nil }
func (l *simLog) Start() model.Offset                { return 0 }
func (l *simLog) End() model.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.end
}

func (l *simLog) set(f func(l *simLog)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f(l)
}

// simPart is one coordinator partition: its log and its current Shard.
type simPart struct {
	sim     *sim
	log     *simLog
	machine func() coord.Machine

	mu    sync.Mutex
	shard *coord.Shard
	epoch model.Epoch
}

func (p *simPart) now() (*coord.Shard, model.Epoch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.shard, p.epoch
}

// lead starts a Shard in the given leader epoch.
func (p *simPart) lead(epoch model.Epoch) {
	s := p.sim
	p.mu.Lock()
	old := p.shard
	p.epoch = epoch
	p.shard = coord.NewShard(coord.ShardConfig{
		Machine:        p.machine,
		Log:            p.log,
		Epoch:          epoch,
		Image:          func() *image.Image { return s.img },
		Now:            time.Now,
		Rand:           s.fork(),
		Codecs:         s.codecs,
		BatchBytes:     300,
		MaxResultBytes: 10000,
		CommitTimeout:  3 * time.Second,
		Logger:         slog.New(slog.DiscardHandler),
		Effect:         func(e any) { s.mark(epoch, e.(txn.Markers)) },
	})
	p.mu.Unlock()
	if old != nil {
		old.Close()
	}
}

// sim simulates a node's group and transaction coordinators, the marker writer between them, and
// their clients. All randomness derives from its seed.
type sim struct {
	img          *image.Image
	codecs       *batch.Codecs
	groups, txns *simPart

	mu     sync.Mutex
	rand   *rand.Rand
	marked map[model.Producer]bool // outcome of the markers written to t-0, by producer ID and epoch
	twice  []model.Producer        // producers that got both a commit and an abort marker
	asked  int                     // requests that have no response yet
	wrong  []string                // invariant violations
	fresh  int64                   // last producer ID allocated
}

var (
	offsets0 = model.TopicPartition{Topic: model.OffsetsTopic}
	data0    = model.TopicPartition{Topic: "t"}
)

func newSim(seed uint64) *sim {
	s := &sim{rand: rand.New(rand.NewPCG(seed, 1)), codecs: batch.NewCodecs(), marked: map[model.Producer]bool{}}
	topic := record.NewTopicRecord()
	level := record.NewFeatureLevelRecord()
	topic.Name = "t"
	topic.TopicID = model.UUID{15: 1}
	level.Name = feature.TransactionVersion
	level.FeatureLevel = 2
	recs := []record.Metadata{topic, level}
	for i := range int32(4) {
		p := record.NewPartitionRecord()
		p.TopicID = topic.TopicID
		p.PartitionID = i
		recs = append(recs, p)
	}
	img, _, err := image.Empty().Apply(1, 1, recs)
	if err != nil {
		panic(err)
	}
	s.img = img
	s.groups = &simPart{sim: s, log: &simLog{rand: s.fork()}, machine: newGroups}
	s.txns = &simPart{sim: s, log: &simLog{rand: s.fork()}, machine: newTxns}
	for _, p := range []*simPart{s.groups, s.txns} {
		p.lead(0)
	}
	return s
}

func newGroups() coord.Machine {
	return group.New(group.Config{
		InitialDelay:     time.Second,
		MinSession:       time.Second,
		MaxSession:       time.Minute,
		MaxSize:          10,
		ConsumerSize:     10,
		Assignors:        []string{"uniform", "range"},
		Migration:        group.Migration{Upgrade: true, Downgrade: true},
		RegexRefresh:     time.Minute,
		MaxMetadata:      100,
		OffsetsRetention: time.Hour,
		OffsetsCheck:     10 * time.Second,
		Settings: func(map[string]string) group.Settings {
			return group.Settings{Session: 6 * time.Second, HeartbeatInterval: time.Second, AssignWait: time.Second}
		},
	})
}

func newTxns() coord.Machine {
	return txn.New(txn.Config{
		MaxTimeout:  time.Minute,
		AbortCheck:  2 * time.Second,
		Expiration:  time.Hour,
		ExpireCheck: 10 * time.Second,
	})
}

// fork returns a separate random source for a component that runs concurrently.
func (s *sim) fork() *rand.Rand {
	s.mu.Lock()
	defer s.mu.Unlock()
	return rand.New(rand.NewPCG(s.rand.Uint64(), s.rand.Uint64()))
}

func (s *sim) fail(what string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wrong = append(s.wrong, what)
}

// once counts a request as outstanding until the returned function, answered, is called. That must
// happen exactly once.
func (s *sim) once(what string) (answered func()) {
	s.mu.Lock()
	s.asked++
	s.mu.Unlock()
	told := false
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if told {
			s.wrong = append(s.wrong, what+" is answered twice")
		}
		told = true
		s.asked--
	}
}

// mark writes a transaction's markers as the broker does: it retries until they are written or the
// coordinator changes. It may finish before the effect callback returns.
func (s *sim) mark(epoch model.Epoch, m txn.Markers) {
	if slices.Equal(m.Partitions, []model.TopicPartition{data0}) {
		s.markData(m)
		s.complete(epoch, m)
		return
	}
	go func() {
		for _, tp := range m.Partitions {
			if tp == data0 {
				s.markData(m)
				continue
			}
			for !s.markOffsets(epoch, m) {
				if _, now := s.txns.now(); now != epoch {
					return
				}
				time.Sleep(20 * time.Millisecond)
			}
		}
		s.complete(epoch, m)
	}()
}

// complete sends MarkersWritten to the coordinator. If the report is lost, the coordinator must
// emit the effect again.
func (s *sim) complete(epoch model.Epoch, m txn.Markers) {
	shard, now := s.txns.now()
	if now != epoch {
		return
	}
	answered := s.once("MarkersWritten")
	shard.Do(
		&txn.MarkersWritten{TransactionalID: m.TransactionalID, Producer: m.Producer, Partitions: m.Partitions},
		coord.Client{},
		func(kmsg.Response, error) { answered() },
	)
}

func (s *sim) markData(m txn.Markers) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if had, ok := s.marked[m.Producer]; ok && had != m.Commit {
		s.twice = append(s.twice, m.Producer)
	}
	s.marked[m.Producer] = m.Commit
}

func (s *sim) markOffsets(epoch model.Epoch, m txn.Markers) bool {
	done := make(chan error, 1)
	answered := s.once("EndTxn")
	shard, _ := s.groups.now()
	shard.EndTxn(
		coord.Marker{Producer: m.Producer, Commit: m.Commit, CoordinatorEpoch: int32(epoch), Version: m.Version},
		func(err error) {
			answered()
			done <- err
		},
	)
	return <-done == nil
}

// injectFaults injects random faults for the duration d and then clears them.
func (s *sim) injectFaults(r *rand.Rand, d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Duration(r.IntN(1500)) * time.Millisecond) {
		p := []*simPart{s.groups, s.txns}[r.IntN(2)]
		switch r.IntN(5) {
		case 0:
			p.log.set(func(l *simLog) { l.refuse = 1 + r.IntN(3) })
		case 1:
			p.log.set(func(l *simLog) { l.broken = r.IntN(3) })
			p.lead(p.log.move(false))
		case 2:
			p.log.set(func(l *simLog) { l.stalled = true })
			time.Sleep(time.Duration(r.IntN(1000)*(1+7*r.IntN(2))) * time.Millisecond)
			p.log.set(func(l *simLog) { l.stalled = false })
			p.log.replicate()
		default:
			p.lead(p.log.move(r.IntN(2) == 0))
		}
	}
	for _, p := range []*simPart{s.groups, s.txns} {
		p.log.set(func(l *simLog) {
			l.refuse = 0
			l.broken = 0
			l.stalled = false
		})
		p.log.replicate()
	}
}

// TestCoordinatorsSurviveEverything runs group members, offset committers and transactional
// producers against real Shards while appends and reads fail, followers lag and leaders change.
// Acknowledged writes must survive, every request must get exactly one response, and all clients
// must make progress once the faults stop. Set OTTLA_SEEDS to run more seeds.
func TestCoordinatorsSurviveEverything(t *testing.T) {
	for _, seed := range seed.Each(20) {
		if t.Failed() {
			break
		}
		synctest.Test(t, func(t *testing.T) {
			s := newSim(seed)
			s.play()
			for _, what := range s.wrong {
				t.Errorf("seed %d: %s", seed, what)
			}
		})
	}
}

// play runs the simulation for one seed.
func (s *sim) play() {
	ctx, stop := context.WithCancel(context.Background())
	c1 := &committer{s: s}
	c2 := &committer{s: s}
	t1 := newTransactor(s)
	t2 := newTransactor(s)
	users := map[string]user{"commits-1": c1, "commits-2": c2, "tx-1": t1, "tx-2": t2}
	c1.name = "commits-1"
	c2.name = "commits-2"
	t1.name = "tx-1"
	t2.name = "tx-2"
	for i := range 3 {
		j := &joiner{s: s}
		c := &consumer{s: s}
		j.name = fmt.Sprint("member-", i)
		c.name = fmt.Sprint("consumer-", i)
		users[j.name] = j
		users[c.name] = c
	}
	var running sync.WaitGroup
	for _, name := range slices.Sorted(maps.Keys(users)) {
		r := s.fork()
		running.Go(func() { users[name].run(ctx, r) })
	}
	s.injectFaults(s.fork(), 20*time.Second)
	before := map[string]int{}
	for name, u := range users {
		before[name] = u.served()
	}
	time.Sleep(40 * time.Second)
	for name, u := range users {
		if u.served() <= before[name]+1 {
			s.fail(fmt.Sprintf("%s is stuck: it was served %d times, %d times before the trouble was over",
				name, u.served(), before[name]))
		}
	}
	stop()
	running.Wait()
	time.Sleep(10 * time.Second) // let markers and timeouts finish
	c1.check()
	c2.check()
	t1.check()
	t2.check()
	s.checkReload()
	for _, p := range []*simPart{s.groups, s.txns} {
		shard, _ := p.now()
		shard.Close()
	}
	time.Sleep(time.Minute)
	if s.asked != 0 {
		s.fail(fmt.Sprintf("%d requests were never answered", s.asked))
	}
	if len(s.twice) > 0 {
		s.fail(fmt.Sprintf("both committed and aborted: %v", s.twice))
	}
}

func newTransactor(s *sim) *transactor {
	return &transactor{s: s, ends: map[model.Producer]bool{}, maybe: map[int64]bool{}}
}

// checkReload reloads both coordinators and compares their responses with those before the reload
// (INV-COORD-1).
func (s *sim) checkReload() {
	type question struct {
		p       *simPart
		req     func() kmsg.Request
		version int16
	}
	var all []question
	for _, name := range []string{"commits-1", "commits-2", "tx-1", "tx-2", "classic", "consumer"} {
		all = append(all,
			question{s.groups, func() kmsg.Request {
				req := kmsg.NewPtrOffsetFetchRequest()
				g := kmsg.NewOffsetFetchRequestGroup()
				g.Group = name
				g.MemberEpoch = -1
				req.Groups = append(req.Groups, g)
				return req
			}, 8},
			question{s.txns, func() kmsg.Request {
				req := kmsg.NewPtrDescribeTransactionsRequest()
				req.TransactionalIDs = []string{name}
				return req
			}, 0},
		)
	}
	all = append(all, question{s.groups, func() kmsg.Request {
		req := kmsg.NewPtrConsumerGroupDescribeRequest()
		req.Groups = []string{"consumer"}
		return req
	}, 1})
	tell := func() (out []kmsg.Response) {
		for _, q := range all {
			resp, err := s.call(q.p, q.req(), q.version)
			if err != nil {
				s.fail(fmt.Sprintf("asking at the end: %v", err))
			}
			out = append(out, resp)
		}
		return out
	}
	was := tell()
	for _, p := range []*simPart{s.groups, s.txns} {
		p.lead(p.log.move(true))
	}
	time.Sleep(time.Second)
	for i, now := range tell() {
		if !reflect.DeepEqual(was[i], now) {
			s.fail(fmt.Sprintf("the coordinator told\n%+v\nand after a load\n%+v", was[i], now))
		}
	}
}
