package worker_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
	"ottla.dev/ottla/ottlatest"
)

// link is a worker's network, which a test can disconnect.
type link struct {
	mu    sync.Mutex
	down  bool
	conns []net.Conn
}

func (l *link) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.down {
		return nil, &net.OpError{Op: "dial", Err: errors.New("the link is down")}
	}
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err == nil {
		l.conns = append(l.conns, conn)
	}
	return conn, err
}

func (l *link) set(up bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.down = !up; l.down {
		for _, conn := range l.conns {
			conn.Close()
		}
	}
}

func (l *link) option(cfg *worker.Config) { cfg.ClientOptions = []kgo.Opt{kgo.Dialer(l.dial)} }

// spread reports whether a connector's tasks all run, with these numbers of them on the workers.
func spread(counts map[*workertest.Worker]int) func(worker.Status) bool {
	return func(s worker.Status) bool {
		total := 0
		for w, n := range counts {
			total += n
			if len(slices.DeleteFunc(slices.Clone(s.Tasks), func(t worker.TaskStatus) bool {
				return t.WorkerID != w.ID
			})) != n {
				return false
			}
		}
		return all(total, "RUNNING")(s)
	}
}

// expectCounts checks that topic out has the numbers below limit of each task, once and in order.
func (r *rig) expectCounts(tasks, limit int) {
	r.Helper()
	next := map[string]int{}
	for _, value := range r.values("out", tasks*limit) {
		id, n, _ := strings.Cut(value, ":")
		if n != strconv.Itoa(next[id]) {
			r.Fatalf("task %s wrote %s, want %d", id, n, next[id])
		}
		next[id]++
	}
}

func TestWorkersShareTasksAndMoveOnlyWhatTheyMust(t *testing.T) {
	r := newRig(t)
	r.setLimit(10)
	a := r.start()
	a.Put("c", counter("tasks.max", "4"))
	r.expectCounts(4, 10)
	b := r.start()
	for _, w := range []*workertest.Worker{a, b} {
		awaitStatus(w, "c", spread(map[*workertest.Worker]int{a: 2, b: 2}))
	}
	r.setLimit(20)
	r.expectCounts(4, 20)
	b.Put("other", sink())
	r.locked(func() { equal(t, r.starts["c"], 4+2) })
	a.Stop()
	awaitStatus(b, "c", spread(map[*workertest.Worker]int{b: 4}))
	r.setLimit(30)
	r.expectCounts(4, 30)
	r.locked(func() { equal(t, r.starts["c"], 4+2+2) })
}

// The disconnected worker is to the group what a killed one is, and later returns as a zombie.
func TestTakeoverIsExactlyOnce(t *testing.T) {
	testbed.Require(t)
	r := newRig(t)
	r.props["exactly.once.source.support"] = "enabled"
	survivor := r.start()
	var network link
	defer network.set(true)
	victim := workertest.Start(t, with(r.props, "session.timeout.ms", "1500"), r.plugins(), network.option)
	survivor.Put("c", counter("tasks.max", "2", "exactly.once.support", "required"))
	awaitStatus(survivor, "c", spread(map[*workertest.Worker]int{survivor: 1, victim: 1}))
	written := int64(0)
	for limit := 50; ; limit += 50 { // until the victim has records in an open transaction, most likely
		r.setLimit(limit)
		ends, _ := r.admin.ListEndOffsets(t.Context(), "out")
		if written = ends["out"][0].Offset; written > 500 || limit > 5000 {
			break
		}
	}
	network.set(false)
	r.setLimit(6000)
	awaitStatus(survivor, "c", spread(map[*workertest.Worker]int{survivor: 2}))
	r.expectCounts(2, 6000)
	network.set(true)
	awaitStatus(survivor, "c", spread(map[*workertest.Worker]int{survivor: 1, victim: 1}))
	contains(t, victim.Log(), "group membership lost")
	r.setLimit(6100)
	r.expectCounts(2, 6100)
}

func TestAZombieCannotCommitItsTransaction(t *testing.T) {
	r := newRig(t)
	r.props["exactly.once.source.support"] = "enabled"
	config := props{"transaction.boundary": "interval", "transaction.boundary.interval.ms": "600000"}
	emit := func(ctx context.Context, task connect.SourceTask, value string) error {
		return task.Emit(ctx, &connect.SourceRecord{
			Record:   connect.Record{Topic: "out", Value: value},
			Position: connect.Position{Partition: `{}`, Offset: props{"by": value}},
		})
	}
	written := make(chan struct{})
	replaced := make(chan struct{})
	result := make(chan string)
	go func() {
		result <- r.runScript(config, func(ctx context.Context, task connect.SourceTask) error {
			emit(ctx, task, "zombie")
			close(written)
			<-replaced
			return task.Commit(ctx)
		}).Trace
	}()
	<-written
	wait.For(t, "the zombie's record is in the log", func() error {
		if ends, _ := r.admin.ListEndOffsets(t.Context(), "out"); ends["out"][0].Offset < 1 {
			return errors.New("not yet")
		}
		return nil
	})
	r.runScript(config, func(ctx context.Context, task connect.SourceTask) error {
		return emit(ctx, task, "successor")
	})
	close(replaced)
	contains(t, <-result, "fenced")
	r.produce("out", "end")
	equal(t, r.values("out", 2), []string{"successor", "end"})
	equal(t, r.values("g-offset", 1), []string{`{"by":"successor"}`})
}

func TestTasksResumeAfterKafkaWasUnreachable(t *testing.T) {
	testbed.Require(t)
	r := newRig(t)
	var network link
	defer network.set(true)
	w := workertest.Start(
		t,
		with(
			r.props,
			"session.timeout.ms", "1500",
			"task.shutdown.graceful.timeout.ms", "500",
			"producer.buffer.memory", "10000",
		),
		r.plugins(),
		network.option,
	)
	r.setLimit(1)
	w.Put("source", counter("topic", "in"))
	w.Put("sink", sink())
	r.awaitReceived("0:0")
	network.set(false)
	r.setLimit(1000)
	wait.For(t, "the worker gives up its tasks", func() error {
		if !strings.Contains(w.Log(), "error while stopping") {
			return errors.New("not yet")
		}
		return nil
	})
	code, _ := call(t, w.URL, "GET", "/health", "")
	equal(t, code, 500)
	network.set(true)
	wait.For(t, "the sink has every record", func() (err error) {
		r.locked(func() {
			if n := len(slices.Compact(slices.Sorted(slices.Values(r.received)))); n != 1000 {
				err = fmt.Errorf("it has %d", n)
			}
		})
		return err
	})
}

func TestEmitBlocksWhileTheBufferIsFull(t *testing.T) {
	testbed.Require(t)
	r := newRig(t)
	var network link
	defer network.set(true)
	result := make(chan error, 1)
	w := workertest.Start(
		t,
		with(r.props, "producer.buffer.memory", "100000"),
		script(func(ctx context.Context, task connect.SourceTask) (err error) {
			for i := 0; i < 100 && err == nil; i++ {
				if i == 1 {
					err = task.Commit(ctx)
					network.set(false)
				}
				err = errors.Join(err, task.Emit(ctx, &connect.SourceRecord{
					Record: connect.Record{Topic: "out", Value: strings.Repeat("x", 10000)},
				}))
			}
			result <- err
			return err
		}),
		network.option,
	)
	w.Do("PUT", "/connectors/c/config", props{"connector.class": "Script"}, nil)
	d := awaitStatus(w, "c", func(s worker.Status) bool {
		return len(s.Tasks) == 1 && s.Tasks[0].Details.WaitingFor != "" && s.Tasks[0].Details.BufferedBytes >= 100000
	}).Tasks[0].Details
	equal(t, d.BufferedBytes, 10*(10000+320))
	network.set(true)
	equal(t, <-result, nil)
	r.values("out", 100)
}

func TestConcurrentWritesOnDifferentWorkersAreSerialized(t *testing.T) {
	r := newRig(t)
	workers := []*workertest.Worker{r.start(), r.start(), r.start()}
	codes := make([]int, len(workers))
	var wg sync.WaitGroup
	for i, w := range workers {
		wg.Go(func() {
			codes[i], _ = call(t, w.URL, "POST", "/connectors",
				`{"name":"c","initial_state":"PAUSED","config":{"connector.class":"Counter"}}`)
			for j := range 3 {
				code, body := call(t, w.URL, "PATCH", "/connectors/c/config", fmt.Sprintf(`{"p%d%d":1}`, i, j))
				if code != 200 {
					t.Error(body)
				}
			}
		})
	}
	wg.Wait()
	equal(t, slices.Sorted(slices.Values(codes)), []int{201, 409, 409})
	var config props
	workers[0].Do("GET", "/connectors/c/config", nil, &config)
	equal(t, len(config), 2+3*3)
}

func TestAWorkerDoesNotJoinJavaWorkers(t *testing.T) {
	r := newRig(t)
	cl, _ := kgo.NewClient(kgo.SeedBrokers(r.bootstrap))
	defer cl.Close()
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group = "g"
	join.ProtocolType = "connect"
	join.SessionTimeoutMillis = 600000
	join.RebalanceTimeoutMillis = 600000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "sessioned"}}
	wait.For(t, "a Java worker has joined", func() error {
		resp, err := join.RequestWith(t.Context(), cl)
		if err == nil && resp.ErrorCode != 0 {
			join.MemberID = resp.MemberID
			err = fmt.Errorf("error code %d", resp.ErrorCode)
		}
		return err
	})
	_, err := worker.Open(t.Context(), workertest.Config(r.props, r.plugins()))
	contains(t, fmt.Sprint(err), "stop the Java workers")
}

func TestExactlyOnceAcrossABrokerRestart(t *testing.T) {
	testbed.Require(t)
	dir := ottlatest.Dir(t.TempDir())
	r := newRig(t, dir)
	var broker atomic.Value // the restarted broker has another port
	broker.Store(r.bootstrap)
	w := workertest.Start(
		t,
		with(r.props, "exactly.once.source.support", "enabled"),
		r.plugins(),
		func(cfg *worker.Config) {
			cfg.ClientOptions = []kgo.Opt{kgo.Dialer(func(ctx context.Context, network, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, network, broker.Load().(string))
			})}
		},
	)
	defer w.Stop() // before the second broker
	r.setLimit(100)
	w.Put("c", counter("tasks.max", "2"))
	r.expectCounts(2, 100)
	r.setLimit(20000)
	r.cluster.Close()
	r.setLimit(21000)
	r.bootstrap = newCluster(t, dir).Bootstrap()[0]
	broker.Store(r.bootstrap)
	r.expectCounts(2, 21000)
	w.Put("c", counter("tasks.max", "1"))
	awaitStatus(w, "c", all(1, "RUNNING"))
}

// deny makes the broker deny everything on some resources.
func (r *rig) deny(resources *kadm.ACLBuilder) {
	r.Helper()
	results, err := r.admin.CreateACLs(
		r.Context(),
		resources.Deny("User:*").DenyHosts("*").Operations(kadm.OpAll).ResourcePatternType(kadm.ACLPatternLiteral),
	)
	if err != nil || results[0].Err != nil {
		r.Fatal(err, results)
	}
}

func newRigWithACLs(t *testing.T) *rig {
	testbed.Require(t)
	return newRig(
		t,
		ottlatest.Property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
		ottlatest.Property("allow.everyone.if.no.acl.found", "true"),
	)
}

func TestAWorkerWritesWithoutTheTransactionalID(t *testing.T) {
	r := newRigWithACLs(t)
	r.deny(kadm.NewACLs().TransactionalIDs("connect-cluster-g"))
	r.setLimit(1)
	w := r.start()
	w.Put("c", counter())
	r.expectCounts(1, 1)
	contains(t, w.Log(), "not authorized to use the transactional ID")
}

func TestAWorkerFailsWhenItsGroupIsDenied(t *testing.T) {
	r := newRigWithACLs(t)
	w, err := worker.Open(t.Context(), workertest.Config(with(r.props, "session.timeout.ms", "1000"), r.plugins()))
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close(t.Context())
	r.deny(kadm.NewACLs().Groups("g"))
	contains(t, fmt.Sprint(<-w.Failed()), "GROUP_AUTHORIZATION_FAILED")
}
