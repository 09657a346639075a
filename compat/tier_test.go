package compat_test

import (
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

const (
	tierTopic      = "tiered"
	tierPartitions = 2
	// tierRecords is the number of records in a transaction, which spans all partitions.
	tierRecords = 20
	// tierBacklog is how many offsets of a partition may be on its leader's disk before the writer waits: about 30
	// segments. The writer fills segments faster than a failing store takes them, so without a limit each round of the
	// test would last longer than the round before.
	tierBacklog = 2000
	// earliestLocal is the timestamp with which ListOffsets asks for the first offset on the leader's disk.
	earliestLocal = -4
)

// tierProperties make a broker upload and delete its segments at once.
func tierProperties(more ...string) []string {
	return append([]string{
		"remote.log.storage.system.enable=true",
		"remote.log.manager.task.interval.ms=200",
		"log.retention.check.interval.ms=200",
		"log.initial.task.delay.ms=0",
		"log.segment.delete.delay.ms=0",
		"log.retention.ms=-1",
	}, more...)
}

// A read_committed consumer reads every committed record once from offset 0, although nearly all of them are
// only in a bucket, the store fails in many ways, and the leaders are killed while they upload and while they serve it.
func TestTieredClusterLosesNothing(t *testing.T) {
	setUp(t)
	if run.target != "ottla" {
		t.Skip("Apache Kafka has no S3 client")
	}
	t.Parallel()
	testbed.EachBucket(t, testTieredCluster)
}

func testTieredCluster(t *testing.T, bucket testbed.Bucket) {
	proxy := bucket.Proxy
	injectStoreFaults(proxy, faultSeed(t))
	nodes := prepareCluster(t, 3, nil, tierProperties("ottla.tier.url="+bucket.URL+"/prefix",
		"ottla.tier.endpoint="+bucket.Endpoint, "broker.session.timeout.ms=3000",
		"broker.heartbeat.interval.ms=500")...)
	for _, b := range nodes {
		b.in = append([]string{"env"}, bucket.Environ()...)
	}
	launchAll(t, nodes)
	cl := newClient(t, nodes[0].Addr, seeds(nodes))
	defer cl.Close()
	adm := kadm.NewClient(cl)
	wait.For(t, "the creation of the topic", func() error { // the brokers register one after the other
		_, err := adm.CreateTopic(t.Context(), tierPartitions, 3, map[string]*string{
			"remote.storage.enable":  new("true"),
			"internal.segment.bytes": new("32768"),
			"local.retention.bytes":  new("1"),
		}, tierTopic)
		return err
	})
	inSync(t, nodes, tierTopic)

	began := time.Now()
	writer := startTierWriter(t, adm, nodes)
	// advance waits until records that are written from now on have left the leaders' disks.
	advance := func() {
		ends := endOffsets(t, liveNode(nodes).Addr, tierTopic)
		awaitLocalStarts(t, adm, ends)
	}
	advance()
	for range run.rounds - 1 {
		victim := leaderOfFirstPartition(t, adm, nodes)
		writer.awaitTransaction(t) // so that the leader dies under load
		victim.Kill()
		advance()
		launchAll(t, []*broker{victim})
		inSync(t, nodes, tierTopic)
	}
	advance()
	outcomes := writer.stop()

	victim := leaderOfFirstPartition(t, adm, nodes)
	readTransactions(t, nodes, outcomes, victim.Kill)
	t.Logf("%d transactions in %v; requests by fault: %v", len(outcomes), time.Since(began), proxy.Injected())
	for _, fault := range []testbed.Fault{testbed.SlowDown, testbed.LostReply, testbed.BrokenBody} {
		if proxy.Injected()[fault] == 0 {
			t.Errorf("fault %d was never injected", fault)
		}
	}
	if proxy.Dir != "" { // the other emulators keep their objects in memory
		t.Run("dump", func(t *testing.T) { dumpUploaded(t, proxy.Dir) })
	}
}

// injectStoreFaults makes a quarter of the requests to a store fail.
func injectStoreFaults(proxy *testbed.FaultProxy, seed uint64) {
	faults := []testbed.Fault{testbed.SlowDown, testbed.LostReply, testbed.BrokenBody}
	// A stall costs the 20 seconds after which a broker gives a request up, so each kind comes once, and early.
	stalls := map[string][]testbed.Fault{}
	if suite.Full() {
		stalls[http.MethodPut] = []testbed.Fault{testbed.Stall}
		stalls[http.MethodPost] = []testbed.Fault{testbed.Stall}
		stalls[http.MethodGet] = []testbed.Fault{testbed.StalledBody}
	}
	const oneIn = 4
	rng := rand.New(rand.NewPCG(seed, 405))
	count := 0
	proxy.Inject(func(r *http.Request) testbed.Fault {
		if rng.IntN(oneIn) > 0 {
			return testbed.NoFault
		}
		if due := stalls[r.Method]; len(due) > 0 {
			stalls[r.Method] = due[1:]
			return due[0]
		}
		count++
		return faults[count%len(faults)]
	})
}

func liveNode(nodes []*broker) *broker {
	for _, b := range nodes[1:] {
		if b.Running() {
			return b
		}
	}
	return nodes[0]
}

func leaderOfFirstPartition(t *testing.T, adm *kadm.Client, nodes []*broker) (leader *broker) {
	t.Helper()
	wait.For(t, "a leader", func() error {
		topics, err := adm.ListTopics(t.Context(), tierTopic)
		id := topics[tierTopic].Partitions[0].Leader
		if err != nil || id < 1 {
			return fmt.Errorf("the leader is %d (%v)", id, err)
		}
		leader = nodes[id-1]
		return nil
	})
	return leader
}

// awaitLocalStarts waits until the leaders have deleted their local records up to and including the given offsets.
func awaitLocalStarts(t *testing.T, adm *kadm.Client, offsets map[int32]int64) {
	t.Helper()
	// If a replica is killed while it verifies an object, the other replicas wait until its lease on the object expires.
	const lease = time.Minute
	wait.Within(t, lease+wait.Limit, "local segments to be deleted", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		starts, err := adm.ListOffsetsAfterMilli(ctx, earliestLocal, tierTopic)
		for p, offset := range offsets {
			if got := starts[tierTopic][p]; err != nil || got.Err != nil || got.Offset <= offset {
				return fmt.Errorf("partition %d starts locally at %d, not after %d (%v, %v)",
					p, got.Offset, offset, err, got.Err)
			}
		}
		return nil
	})
}

// A txnOutcome is what the producer knows of a transaction.
type txnOutcome int

const (
	outcomeUnknown txnOutcome = iota
	outcomeCommitted
	outcomeAborted
)

// A tierWriter writes numbered transactions, and aborts every fourth.
type tierWriter struct {
	stopping atomic.Bool
	begun    atomic.Int64 // the number of transactions
	done     sync.WaitGroup
	outcomes []txnOutcome // by number; the last is committed
}

func startTierWriter(t *testing.T, adm *kadm.Client, nodes []*broker) *tierWriter {
	const backlogCheckEvery = 20 // transactions
	w := new(tierWriter)
	connect := func() *kgo.Client {
		return newClient(t, nodes[0].Addr, seeds(nodes), kgo.TransactionalID("tier-writer"),
			kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	}
	w.done.Go(func() {
		cl := connect()
		defer func() { cl.Close() }()
		pace := time.NewTicker(20 * time.Millisecond)
		defer pace.Stop()
		for number := 0; t.Context().Err() == nil; number++ {
			<-pace.C
			if number%backlogCheckEvery == 0 && w.awaitShortBacklog(t.Context(), adm) != nil {
				return
			}
			w.begun.Add(1)
			// An idempotent producer ignores the end of its context while records are in flight. After a failure of the
			// test, the producer would wait forever for nodes that are gone.
			keepOpen := context.AfterFunc(t.Context(), cl.Close)
			result := writeTransaction(t.Context(), cl, number)
			keepOpen()
			w.outcomes = append(w.outcomes, result)
			if result == outcomeCommitted && w.stopping.Load() {
				return
			}
			if result == outcomeUnknown { // a new producer ends the transaction one way or the other
				cl.Close()
				cl = connect()
			}
		}
	})
	t.Cleanup(w.done.Wait)
	return w
}

// awaitShortBacklog waits until no leader has more than tierBacklog offsets on its disk, or the writer must stop. A
// partition without a leader does not count, so that the writer goes on during an election.
func (w *tierWriter) awaitShortBacklog(ctx context.Context, adm *kadm.Client) error {
	return wait.Poll(ctx, wait.Forever, wait.True(func() bool {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		starts, _ := adm.ListOffsetsAfterMilli(ctx, earliestLocal, tierTopic)
		ends, _ := adm.ListEndOffsets(ctx, tierTopic)
		for p, start := range starts[tierTopic] {
			if start.Err == nil && ends[tierTopic][p].Offset-start.Offset > tierBacklog {
				return w.stopping.Load()
			}
		}
		return true
	}))
}

// awaitTransaction waits until the writer begins its next transaction.
func (w *tierWriter) awaitTransaction(t *testing.T) {
	t.Helper()
	before := w.begun.Load()
	wait.Until(t, "a transaction", func() bool { return w.begun.Load() > before })
}

func writeTransaction(ctx context.Context, cl *kgo.Client, number int) txnOutcome {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	records := make([]*kgo.Record, tierRecords)
	for i := range records {
		serial := number*tierRecords + i
		records[i] = &kgo.Record{
			Topic:     tierTopic,
			Partition: int32(i % tierPartitions),
			Key:       []byte(strconv.Itoa(serial)),
			Value:     []byte(tierValue(serial)),
		}
	}
	if cl.BeginTransaction() != nil || cl.ProduceSync(ctx, records...).FirstErr() != nil {
		return outcomeUnknown
	}
	commit := number%4 != 3
	switch err := clienttest.End(ctx, cl, kgo.TransactionEndTry(commit)); {
	case err != nil:
		return outcomeUnknown
	case commit:
		return outcomeCommitted
	}
	return outcomeAborted
}

func tierValue(serial int) string { return strings.Repeat(fmt.Sprintf("%09d ", serial), 50) }

func (w *tierWriter) stop() []txnOutcome {
	w.stopping.Store(true)
	w.done.Wait()
	return w.outcomes
}

// readTransactions reads the topic from offset 0 and compares it with the outcomes. It calls disturb once, after
// the first records.
func readTransactions(t *testing.T, nodes []*broker, outcomes []txnOutcome, disturb func()) {
	t.Helper()
	from := map[int32]kgo.Offset{}
	last := make([]int, tierPartitions)
	for p := range last {
		from[int32(p)] = kgo.NewOffset().At(0)
		last[p] = -1
	}
	cl := newClient(t, nodes[0].Addr, seeds(nodes),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{tierTopic: from}),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxPartitionBytes(32<<10), kgo.FetchMaxWait(100*time.Millisecond))
	defer cl.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	disturb = sync.OnceFunc(disturb)
	counts := make([]int, len(outcomes))
	for counts[len(counts)-1] < tierRecords {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("after the records %v: %v", last, err)
		}
		for r := range fetches.RecordsAll() {
			serial, err := strconv.Atoi(string(r.Key))
			if err != nil || serial <= last[r.Partition] || string(r.Value) != tierValue(serial) {
				t.Fatalf("offset %d of partition %d has record %q after record %d, or a wrong value",
					r.Offset, r.Partition, r.Key, last[r.Partition])
			}
			last[r.Partition] = serial
			counts[serial/tierRecords]++
			disturb()
		}
	}
	for number, result := range outcomes {
		whole := counts[number] == tierRecords && result != outcomeAborted
		absent := counts[number] == 0 && result != outcomeCommitted
		if !whole && !absent {
			t.Errorf("transaction %d with outcome %d has %d of %d records", number, result, counts[number], tierRecords)
		}
	}
}

// dumpUploaded has Apache Kafka's dump tool read an uploaded segment.
func dumpUploaded(t *testing.T, store string) {
	var object string
	err := filepath.WalkDir(store, func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, ".log") {
			object = path
			return fs.SkipAll
		}
		return err
	})
	if err != nil || object == "" {
		t.Fatalf("no segment is uploaded: %v", err)
	}
	text := kafkaTool(t, "DumpLogSegments").combinedOutput(t, "", "--print-data-log", "--files", object)
	if !strings.Contains(text, "payload: 0000") || !strings.Contains(text, "isvalid: true") ||
		complaint.MatchString(text) {
		t.Errorf("the dump of %s:\n%.2000s", object, text)
	}
}
