package runtime

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/sys/wakeup"
	"ottla.dev/ottla/internal/test/leak"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

func TestMain(m *testing.M) { leak.Main(m) }

const timeout = 90 * time.Second

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A bed is a cluster with the topics "in" and "out".
type bed struct {
	testing.TB
	nodes  *ottlatest.Cluster
	seeds  kgo.Opt
	cl     *kgo.Client
	adm    *kadm.Client
	sent   int
	retire time.Duration // for the next instances; an hour by default
}

func newBed(t testing.TB, partitions int32, opts ...ottlatest.Option) *bed {
	t.Helper()
	b := newEmptyBed(t, opts...)
	b.create(partitions, "in", "out")
	return b
}

// newEmptyBed returns a bed without topics.
func newEmptyBed(t testing.TB, opts ...ottlatest.Option) *bed {
	t.Helper()
	c := ottlatest.NewCluster(
		t,
		append(
			opts,
			ottlatest.Property("group.min.session.timeout.ms", "100"),
			ottlatest.Property("group.initial.rebalance.delay.ms", "0"),
			ottlatest.Property("offsets.topic.num.partitions", "1"),
			ottlatest.Property("transaction.state.log.num.partitions", "1"),
		)...,
	)
	b := &bed{TB: t, nodes: c, seeds: kgo.SeedBrokers(c.Bootstrap()...)}
	b.cl = b.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	b.adm = kadm.NewClient(b.cl)
	return b
}

func (b *bed) client(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, b.seeds, kgo.MetadataMinAge(10*time.Millisecond))...)
	must(b, err)
	b.Cleanup(cl.Close)
	return cl
}

func (b *bed) create(partitions int32, topics ...string) {
	b.Helper()
	resp, err := b.adm.CreateTopics(b.Context(), partitions, 1, nil, topics...)
	must(b, errors.Join(err, resp.Error()))
}

func (b *bed) produce(records ...*kgo.Record) {
	b.Helper()
	must(b, b.cl.ProduceSync(b.Context(), records...).FirstErr())
}

const words = 50

func word(i int) string { return "w" + strconv.Itoa(i%words) }

// send writes n more words to the first partitions of "in", with their numbers as timestamps.
func (b *bed) send(n, partitions int) {
	b.Helper()
	var records []*kgo.Record
	for range n {
		b.sent++
		records = append(records, &kgo.Record{
			Topic:     "in",
			Partition: int32(b.sent % partitions),
			Value:     []byte(word(b.sent)),
			Timestamp: time.UnixMilli(int64(b.sent)),
		})
	}
	b.produce(records...)
}

// consume passes the committed records of "out" to f until it returns false.
func (b *bed) consume(f func(*kgo.Record) bool) {
	b.Helper()
	cl := b.client(kgo.ConsumeTopics("out"), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(100*time.Millisecond))
	defer cl.Close()
	ctx, cancel := context.WithTimeout(b.Context(), timeout)
	defer cancel()
	for {
		fetches := cl.PollFetches(ctx)
		must(b, fetches.Err())
		for r := range fetches.RecordsAll() {
			if !f(r) {
				return
			}
		}
	}
}

// checkCounts checks that "out" counts each word that was sent 1, 2, 3 and so on.
func (b *bed) checkCounts() {
	b.Helper()
	counts := map[string]int{}
	want := map[string]int{}
	n := 0
	for i := range b.sent {
		want[word(i+1)]++
	}
	b.consume(func(r *kgo.Record) bool {
		key := string(r.Key)
		if counts[key]++; string(r.Value) != strconv.Itoa(counts[key]) || counts[key] > want[key] {
			b.Fatalf("result %d of %d for %s is %s", counts[key], want[key], key, r.Value)
		}
		n++
		return n < b.sent
	})
}

// funcs is a task made of functions. advance may be nil.
type funcs struct {
	record  func(input int, r *topology.Record) error
	advance func(input int, w int64) error
}

func (f funcs) Process(input int, batch []topology.Record) error {
	for i := range batch {
		if err := f.record(input, &batch[i]); err != nil {
			return err
		}
	}
	return nil
}

func (f funcs) Advance(input int, w int64) error {
	if f.advance == nil {
		return nil
	}
	return f.advance(input, w)
}

func (funcs) Tick(int64) error { return nil }
func (funcs) Flush() error     { return nil }
func (funcs) Close()           {}

// wordCount repartitions the values of "in", and writes the running count of each to "out". The value
// "fail" is an error, and "bad" a bad record.
func wordCount() *topology.Topology {
	split := func(c topology.Context) (topology.Task, error) {
		return funcs{func(_ int, r *topology.Record) error {
			switch string(r.Value) {
			case "fail":
				return errors.New("poison")
			case "bad":
				c.Bad(errors.New("a bad word"))
				return nil
			}
			return c.Emit(0, &topology.Record{Key: r.Value, Time: r.Time})
		}, func(_ int, w int64) error {
			c.Advance(0, w)
			return nil
		}}, nil
	}
	count := func(c topology.Context) (topology.Task, error) {
		s := c.Store("counts")
		buf := []byte{}
		return funcs{record: func(_ int, r *topology.Record) error {
			v, _, found, err := s.Get(r.Key)
			n := 0
			if found {
				n, err = strconv.Atoi(string(v))
			}
			buf = strconv.AppendInt(buf[:0], int64(n+1), 10)
			r.Value = buf
			return errors.Join(err, s.Put(r.Key, r.Value, r.Time), c.Emit(0, r))
		}}, nil
	}
	return &topology.Topology{
		Repartitions: []topology.Repartition{{Name: "words"}},
		Subtopologies: []topology.Subtopology{
			{
				Inputs:  []topology.Input{{Topic: "in"}},
				Outputs: []topology.Output{{Topic: "words", Internal: true}},
				Open:    split,
			},
			{
				Inputs: []topology.Input{{Topic: "words", Internal: true}}, Outputs: []topology.Output{{Topic: "out"}},
				Stores: []topology.StoreSpec{{Name: "counts"}}, Open: count,
			},
		},
	}
}

type instance struct {
	*App
	bed    *bed
	cancel context.CancelFunc
	done   chan struct{}
	err    error
}

func (b *bed) start(t *topology.Topology, cfg Config) *instance {
	b.Helper()
	cfg.ID = cmp.Or(cfg.ID, "app")
	if cfg.Shared == nil {
		cfg.Client = append(cfg.Client, b.seeds)
	}
	if cfg.StateDir == "" {
		cfg.StateDir = b.TempDir()
	}
	// No timeout may pass merely because the machine is loaded.
	cfg.SessionTimeout = cmp.Or(cfg.SessionTimeout, timeout/3)
	cfg.TransactionTimeout = cmp.Or(cfg.TransactionTimeout, timeout)
	if cfg.CommitInterval == 0 {
		cfg.CommitInterval = 20 * time.Millisecond
	}
	app, err := New(t, cfg)
	must(b, err)
	app.timing = timing{
		check:        100 * time.Millisecond,
		heartbeat:    100 * time.Millisecond,
		grace:        timeout / 2,
		cleanupDelay: cmp.Or(b.retire, time.Hour),
	}
	ctx, cancel := context.WithCancel(context.Background())
	in := &instance{App: app, bed: b, cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(in.done)
		in.err = app.Run(ctx)
	}()
	b.Cleanup(func() {
		cancel()
		<-in.done
	})
	return in
}

func (in *instance) wait() error {
	in.bed.Helper()
	select {
	case <-in.done:
	case <-time.After(timeout):
		in.bed.Fatalf("Run has not returned: %+v", in.Status())
	}
	return in.err
}

func (in *instance) stop() {
	in.bed.Helper()
	in.cancel()
	must(in.bed, in.wait())
}

func (in *instance) fails(want string) {
	in.bed.Helper()
	if err := in.wait(); err == nil || !strings.Contains(err.Error(), want) || in.Status().State != Failed {
		in.bed.Fatalf("state %s with error %v, want an error with %q", in.Status().State, err, want)
	}
}

// await returns the first status for which ok holds.
func (in *instance) await(ok func(Status) bool) (s Status) {
	in.bed.Helper()
	wait.For(in.bed, "a status", func() error {
		if s = in.Status(); ok(s) {
			return nil
		} else if wakeup.IsClosed(in.done) {
			in.bed.Fatalf("Run returned %v", in.err)
		}
		return fmt.Errorf("status %+v", s)
	})
	return s
}

// runs holds if the instance is running this many active and standby tasks.
func runs(active, standby int) func(Status) bool {
	return func(s Status) bool {
		n := map[State]int{}
		for _, t := range s.Tasks {
			n[t.State]++
		}
		return s.State == Running && n[Running] == active && n[Standby] == standby
	}
}

func (in *instance) get(store string, partition int32, stale bool, key string) (value string, err error) {
	err = in.Read(store, partition, stale, func(r topology.Reader) error {
		v, _, _, err := r.Get([]byte(key))
		value = string(v)
		return err
	})
	return value, err
}

// A fault is what happens to a request.
type fault int

const (
	pass fault = iota
	loseRequest
	loseResponse
)

// faulty returns a client option that lets decide, which may block, choose the fate of each request.
func faulty(decide func(kmsg.Key) fault) kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, addr)
		return &faultyConn{Conn: c, decide: decide}, err
	})
}

type faultyConn struct {
	net.Conn
	decide func(kmsg.Key) fault
	mu     sync.Mutex
	deaf   bool
}

func (c *faultyConn) Write(b []byte) (int, error) {
	switch c.decide(kmsg.Key(binary.BigEndian.Uint16(b[4:]))) {
	case loseRequest:
		return len(b), c.Close()
	case loseResponse:
		c.mu.Lock()
		c.deaf = true
		c.mu.Unlock()
	case pass:
	}
	return c.Conn.Write(b)
}

func (c *faultyConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.deaf {
		return 0, errors.Join(net.ErrClosed, c.Close())
	}
	return n, err
}
