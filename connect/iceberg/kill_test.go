package iceberg

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

const killPartitions = 4

// A commitHook runs while the proxy holds a commit, and calls apply to let the catalog have it.
type commitHook func(apply func())

// A faultyCatalog is a proxy that loses some replies to commits, and lets a test hold the next commit.
type faultyCatalog struct {
	hooks    chan commitHook
	requests atomic.Int64
	applied  atomic.Int64
	lost     atomic.Int64
}

func (f *faultyCatalog) intercept(w http.ResponseWriter, r *http.Request, pass http.Handler) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	if !bytes.Contains(body, []byte(`"add-snapshot"`)) {
		pass.ServeHTTP(w, r)
		return
	}
	reply := httptest.NewRecorder()
	apply := func() {
		// The request takes effect even if its sender has died.
		pass.ServeHTTP(reply, r.WithContext(context.WithoutCancel(r.Context())))
		if reply.Code == http.StatusOK {
			f.applied.Add(1)
		}
	}
	select {
	case hook := <-f.hooks:
		hook(apply)
	default:
		apply()
	}
	const lossPeriod = 4
	switch n := f.requests.Add(1); {
	case reply.Code != http.StatusOK || n%lossPeriod != 0:
		w.WriteHeader(reply.Code)
		w.Write(reply.Body.Bytes())
	case n%(2*lossPeriod) == 0:
		f.lost.Add(1)
		w.WriteHeader(http.StatusGatewayTimeout)
	default:
		f.lost.Add(1)
		testbed.Disconnect(w, r, pass)
	}
}

// atNextCommit runs a hook, and returns when that has ended.
func (f *faultyCatalog) atNextCommit(t *testing.T, hook commitHook) {
	t.Helper()
	done := make(chan struct{})
	f.hooks <- func(apply func()) {
		defer close(done)
		hook(apply)
	}
	select {
	case <-done:
	case <-time.After(testbed.Timeout):
		t.Fatal("no commit arrived")
	}
}

func (f *faultyCatalog) awaitCommits(t *testing.T, n int64) {
	t.Helper()
	target := f.applied.Load() + n
	wait.Within(t, testbed.Timeout, "commits succeed", func() error {
		if applied := f.applied.Load(); applied < target {
			return fmt.Errorf("%d of %d", applied, target)
		}
		return nil
	})
}

// produceSteadily writes numbered records until stop is called, which returns how many each partition has.
func produceSteadily(t *testing.T, bootstrap string) (stop func() int64) {
	client := testbed.Client(t, bootstrap, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	ctx, cancel := context.WithCancel(t.Context())
	var producer sync.WaitGroup
	var count int64
	producer.Go(func() {
		for tick := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-tick {
			var records []*kgo.Record
			for p := range int32(killPartitions) {
				value := fmt.Appendf(nil, `{"at":[%d,%d]}`, p, count)
				records = append(records, &kgo.Record{Topic: "in", Partition: p, Value: value})
			}
			if err := client.ProduceSync(context.WithoutCancel(ctx), records...).FirstErr(); err != nil {
				t.Error(err)
			}
			count++
		}
	})
	stop = func() int64 {
		cancel()
		producer.Wait()
		return count
	}
	t.Cleanup(func() { stop() })
	return stop
}

func TestEachOffsetOnceAfterKillsAZombieAndLostReplies(t *testing.T) {
	testbed.Require(t)
	const kills = 50
	exe := testbed.Ottla(t)
	warehouse := t.TempDir()
	catalogURL := "http://" + testbed.FreeAddr(t)
	broker := testbed.StartBroker(t, exe,
		"ottla.iceberg.listener="+strings.TrimPrefix(catalogURL, "http://"),
		"ottla.iceberg.warehouse=file://"+warehouse,
		"ottla.connect.allowed.paths="+warehouse,
		"group.initial.rebalance.delay.ms=0",
		"group.min.session.timeout.ms=100",
	)
	admin := kadm.NewClient(testbed.Client(t, broker.Addr))
	_, err := admin.CreateTopic(t.Context(), killPartitions, 1, nil, "in")
	must(t, err)
	faults := &faultyCatalog{hooks: make(chan commitHook, 1)}
	proxy := testbed.Intercept(t, catalogURL)
	proxy.Set(faults.intercept)
	stopProducing := produceSteadily(t, broker.Addr)

	properties := testbed.WorkerProperties(broker.Addr, "connect")
	properties["ottla.connect.allowed.paths"] = warehouse
	properties["session.timeout.ms"] = "1500"
	properties["heartbeat.interval.ms"] = "200"
	properties["consumer.heartbeat.interval.ms"] = "200"
	properties["scheduled.rebalance.max.delay.ms"] = "0"
	worker := testbed.StartWorker(t, exe, properties)
	worker.Put("lake", connectorProperties("tasks.max=2", intervalProperty+"=100", catalogPrefix+"uri="+proxy.URL))

	random := rand.New(rand.NewPCG(1, 2))
	for kill := range kills {
		faults.awaitCommits(t, 1+random.Int64N(6))
		switch kill % 4 {
		case 0: // before the catalog has the commit, which it then applies
			faults.atNextCommit(t, func(apply func()) {
				worker.Kill()
				apply()
			})
		case 1: // between the commit and its reply
			faults.atNextCommit(t, func(apply func()) {
				apply()
				worker.Kill()
			})
		case 2: // with files that are never committed
			faults.atNextCommit(t, func(func()) {
				worker.Kill()
				panic(http.ErrAbortHandler)
			})
		default:
			worker.Kill()
		}
		worker.Start()
	}

	// The worker is paused with a commit in flight, and continues after its successor has committed.
	paused := make(chan struct{})
	release := make(chan struct{})
	faults.hooks <- func(apply func()) {
		if err := worker.Cmd.Process.Signal(syscall.SIGSTOP); err != nil {
			t.Error(err)
		}
		close(paused)
		select {
		case <-release:
		case <-t.Context().Done():
		}
		apply()
	}
	select {
	case <-paused:
	case <-time.After(testbed.Timeout):
		t.Fatal("no commit arrived")
	}
	testbed.StartWorker(t, exe, properties)
	faults.awaitCommits(t, 10)
	close(release)
	must(t, worker.Cmd.Process.Signal(syscall.SIGCONT))
	faults.awaitCommits(t, 40)

	count := stopProducing()
	wait.Within(t, testbed.Timeout, "the group reaches the end", func() error {
		offsets, err := admin.FetchOffsets(t.Context(), "connect-lake")
		for p := range int32(killPartitions) {
			if at := offsets["in"][p].At; err == nil && at != count {
				return fmt.Errorf("partition %d is at %d of %d", p, at, count)
			}
		}
		return err
	})
	checkKilledTable(t, catalogURL, count)
	t.Logf("%d records once each, after %d kills and %d lost replies in %d commits",
		killPartitions*count, kills, faults.lost.Load(), faults.applied.Load())
}

// checkKilledTable reads the table with other engines.
func checkKilledTable(t *testing.T, catalogURL string, count int64) {
	t.Helper()
	var want []string
	for p := range killPartitions {
		for offset := range count {
			want = append(want, fmt.Sprintf(`{"at":[%d,%d]}`, p, offset))
		}
	}
	table := testbed.IcebergTable{Name: "db.t", Catalog: map[string]string{"uri": catalogURL}}
	must(t, compareRows(testbed.StartPyIceberg(t).Rows(t, table), want))
	must(t, compareRows(testbed.StartDuckDB(t).Rows(t, table), want))
}
