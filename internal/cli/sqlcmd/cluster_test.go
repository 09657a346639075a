package sqlcmd_test

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/sqlcmd"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/kafka"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

// screen collects output while a command runs.
type screen struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (s *screen) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(b)
}

func (s *screen) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.String()
}

func (s *screen) await(t *testing.T, want string) {
	t.Helper()
	wait.For(t, fmt.Sprintf("%q", want), func() error {
		if text := s.String(); !strings.Contains(text, want) {
			return fmt.Errorf("the screen shows %q", text)
		}
		return nil
	})
}

// cluster has the topic t.
type cluster struct {
	*testing.T
	broker string
	client *kgo.Client
}

func newCluster(t *testing.T, partitions int32) cluster {
	t.Parallel()
	c := cluster{T: t, broker: ottlatest.NewCluster(t).Bootstrap()[0]}
	c.client = c.connect()
	_, err := kadm.NewClient(c.client).
		CreateTopic(t.Context(), partitions, 1, map[string]*string{"retention.ms": new("-1")}, "t")
	check(t, err)
	return c
}

func (c cluster) connect(opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(
		opts,
		kgo.SeedBrokers(c.broker),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(10*time.Millisecond),
	)...)
	check(c.T, err)
	c.Cleanup(client.Close)
	return client
}

// produce writes a record for each number of seconds, with that timestamp and in the field s.
func (c cluster) produce(client *kgo.Client, partition int32, seconds ...int64) {
	var records []*kgo.Record
	for _, s := range seconds {
		records = append(records, &kgo.Record{
			Topic:     "t",
			Partition: partition,
			Timestamp: time.Unix(s, 0),
			Value:     fmt.Appendf(nil, `{"s": %d}`, s),
		})
	}
	check(c.T, client.ProduceSync(c.Context(), records...).FirstErr())
}

// start runs the command, and returns its output and functions that wait for its exit code.
func (c cluster) start(args ...string) (out *screen, exitCode, interrupt func() int) {
	ctx, cancel := context.WithTimeout(c.Context(), 2*time.Minute)
	out = new(screen)
	code := make(chan int, 1)
	go func() {
		code <- cli.RunContext(ctx, command.Host{
			Args: append([]string{"sql", "-b", c.broker}, args...),
			Out:  out,
			Err:  out,
			SQL:  sqlcmd.New,
		})
	}()
	exitCode = sync.OnceValue(func() int { return <-code })
	interrupt = func() int {
		cancel()
		return exitCode()
	}
	c.Cleanup(func() { interrupt() })
	return out, exitCode, interrupt
}

func (c cluster) expect(query string, want ...string) {
	c.Helper()
	out, exitCode, _ := c.start(query)
	code := exitCode()
	for _, w := range want {
		if code != 0 || !strings.Contains("\n"+out.String(), w) {
			c.Errorf("%s: exit code %d, printed %q without %q", query, code, out, w)
		}
	}
}

func TestHistoryEndsAtTheLastStableOffset(t *testing.T) {
	c := newCluster(t, 1)
	aborted := c.connect(kgo.TransactionalID("aborted"))
	open := c.connect(kgo.TransactionalID("open"))
	c.produce(c.client, 0, 1)
	check(t, aborted.BeginTransaction())
	c.produce(aborted, 0, 2)
	check(t, open.BeginTransaction())
	c.produce(open, 0, 4)
	check(t, aborted.EndTransaction(t.Context(), kgo.TryAbort))
	// The last stable record is aborted, and its marker lies beyond the last stable offset.
	c.expect("SELECT sum(s) FROM t", "\n1\n")

	out, exitCode, _ := c.start("--follow", "SELECT s FROM t LIMIT 2")
	out.await(t, "1\n")
	check(t, clienttest.End(t.Context(), open, kgo.TryCommit))
	if code := exitCode(); code != 0 || out.String() != "1\n4\n" {
		t.Errorf("exit code %d, printed %q", code, out)
	}
	c.expect("SELECT sum(s) FROM t", "\n5\n")
}

func TestBoundsNarrowTheFetch(t *testing.T) {
	c := newCluster(t, 3)
	c.produce(c.client, 0, 10, 50, 20, 60)
	c.produce(c.client, 1, 11, 12, 13)
	for condition, want := range map[string][2]string{
		"true":                                 {"176", "3 of 3 partitions, up to 7 records"},
		"_partition IN (1, 2)":                 {"36", "2 of 3 partitions, up to 3 records"},
		"_partition = 9":                       {"NULL", "0 of 3 partitions, up to 0 records"},
		"_offset > 0 AND _offset < 3":          {"95", "up to 4 records"},
		"_offset > 100":                        {"NULL", "up to 0 records"},
		"_timestamp >= '1970-01-01 00:00:50'":  {"110", "up to 3 records"},
		"_timestamp <= to_timestamp(20)":       {"66", "up to 7 records"},
		"_offset = 3 OR _partition = 1":        {"96", "up to 7 records"},
		"_timestamp > now() AND _offset >= -5": {"NULL", "up to 0 records"},
	} {
		c.expect("SELECT sum(s) FROM t WHERE "+condition, "\n"+want[0]+"\n")
		c.expect("EXPLAIN SELECT s FROM t WHERE "+condition, want[1])
	}
	var deleted kadm.Offsets
	deleted.AddOffset("t", 0, 2, -1)
	_, err := kadm.NewClient(c.client).DeleteRecords(t.Context(), deleted)
	check(t, err)
	c.expect("SELECT sum(s) FROM t", "\n116\n")
}

const windows = "SELECT min(s), count(*) FROM TUMBLE(t, _timestamp, INTERVAL '10 seconds') GROUP BY window_end"

func TestLiveWindowsCloseAndLateRowsAreCounted(t *testing.T) {
	c := newCluster(t, 2)
	c.produce(c.client, 0, 15, 1)
	c.produce(c.client, 1, 2, 11)
	out, _, interrupt := c.start("--follow", "--idle", "0", windows)
	out.await(t, "1\t2\n")
	c.produce(c.client, 0, 3, 30)
	out.await(t, "1 row was late")
	c.produce(c.client, 1, 12, 21)
	out.await(t, "11\t3\n")
	if code := interrupt(); code != 0 || strings.Count(out.String(), "\t") != 2 {
		t.Errorf("exit code %d, printed %q", code, out)
	}
}

func TestIdlePartitionsDoNotHoldWindows(t *testing.T) {
	c := newCluster(t, 2)
	c.produce(c.client, 0, 1, 2)
	out, exitCode, _ := c.start("--follow", "--idle", "50ms", windows+" LIMIT 1")
	if code := exitCode(); code != 0 || out.String() != "1\t2\n" {
		t.Errorf("exit code %d, printed %q", code, out)
	}
}

func TestLiveQueryFollowsTheTopic(t *testing.T) {
	suite.Slow(t)
	c := newCluster(t, 1)
	c.produce(c.client, 0, 1)
	out, exitCode, _ := c.start("--follow", "SELECT _partition, s FROM t")
	out.await(t, "0\t1\n")
	adm := kadm.NewClient(c.client)
	_, err := adm.CreatePartitions(t.Context(), 1, "t")
	check(t, err)
	c.produce(c.connect(), 1, 2)
	out.await(t, "1\t2\n")
	_, err = adm.DeleteTopic(t.Context(), "t")
	check(t, err)
	if code := exitCode(); code != 1 || !strings.Contains(out.String(), "topic t was deleted") {
		t.Errorf("exit code %d, printed %q", code, out)
	}
}

func TestInterruptedQueryOverHistoryFails(t *testing.T) {
	c := newCluster(t, 1)
	c.produce(c.client, 0, make([]int64, 300)...)
	out, _, interrupt := c.start("SELECT 'started'; SELECT count(*) FROM t a, t b, t c, t d, t e")
	out.await(t, "started")
	if code := interrupt(); code != 1 || !strings.HasSuffix(out.String(), "the result is incomplete\n") {
		t.Errorf("exit code %d, printed %q", code, out)
	}
}

// open returns a reader of the history of t.
func (c cluster) open() sql.Reader {
	source := &kafka.Source{
		Client:  c.client,
		Connect: func() (*kgo.Client, error) { return c.connect(), nil },
		Timeout: time.Minute,
	}
	r, err := source.Open(c.Context(), sql.Request{
		Topic:      "t",
		Partition:  func(int32) bool { return true },
		LastOffset: math.MaxInt64,
		Since:      -1,
	})
	check(c.T, err)
	return r
}

func TestPollDecompressesALimitedAmount(t *testing.T) {
	c := newCluster(t, 2)
	producer := c.connect(kgo.ProducerBatchCompression(kgo.ZstdCompression()), kgo.ProducerLinger(0))
	zeros := make([]byte, 900<<10)
	for i := range int32(60) {
		check(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Partition: i % 2, Value: zeros}).FirstErr())
	}
	total := 0
	for r, remaining := c.open(), int64(1); remaining > 0; {
		f, err := r.Poll(t.Context())
		check(t, err)
		total = total + len(f.Records)
		remaining = f.Remaining
		if len(f.Records) > 20 {
			t.Errorf("a poll returned %d records", len(f.Records))
		}
	}
	if total != 60 {
		t.Errorf("read %d records", total)
	}
}

func TestRecordsDeletedBeforeTheFirstPollAreReported(t *testing.T) {
	c := newCluster(t, 1)
	c.produce(c.client, 0, 1, 2, 3)
	r := c.open()
	var deleted kadm.Offsets
	deleted.AddOffset("t", 0, 2, -1)
	_, err := kadm.NewClient(c.client).DeleteRecords(t.Context(), deleted)
	check(t, err)

	// A poll returns nothing if the leader is slow, so the number of polls varies.
	var warnings []string
	records := 0
	for remaining := int64(1); remaining > 0; {
		f, err := r.Poll(t.Context())
		check(t, err)
		warnings = append(warnings, f.Warnings...)
		records += len(f.Records)
		remaining = f.Remaining
	}
	if !strings.Contains(fmt.Sprint(warnings), "offsets 0 to 1 were deleted") || records != 1 {
		t.Errorf("got %q and %d records", warnings, records)
	}
}

func TestLiveQueryContinuesAfterARestart(t *testing.T) {
	suite.Slow(t)
	c := cluster{T: t, broker: unusedAddr(t)}
	options := []ottlatest.Option{
		ottlatest.Dir(t.TempDir()),
		ottlatest.Property("listeners", "PLAINTEXT://"+c.broker+",CONTROLLER://"+unusedAddr(t)),
	}
	node := ottlatest.NewCluster(t, options...)
	_, err := kadm.NewClient(c.connect()).
		CreateTopic(t.Context(), 1, 1, map[string]*string{"retention.ms": new("-1")}, "t")
	check(t, err)
	c.produce(c.connect(), 0, 1)
	out, exitCode, _ := c.start("--follow", "SELECT 'row', s FROM t LIMIT 2")
	out.await(t, "row\t1\n")
	node.Close()
	ottlatest.NewCluster(t, options...)
	c.produce(c.connect(), 0, 2)
	if code := exitCode(); code != 0 || !strings.HasSuffix(out.String(), "row\t2\n") {
		t.Errorf("exit code %d, printed %q", code, out)
	}
}
