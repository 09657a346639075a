package compat_test

import (
	"context"
	"fmt"
	"maps"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/wait"
)

// A movingClient is a library with the commands of python/standby.py.
type movingClient struct {
	clientDriver

	copier           clientDriver // has the command copy of python/client.py
	denied, readOnly string       // are in its errors
}

func movingClients(t *testing.T) map[string]movingClient {
	t.Helper()
	return map[string]movingClient{
		"java": {
			clientDriver: newestJava().class(t, "Standby"),
			copier:       newestJava(),
			denied:       "TopicAuthorizationException",
			readOnly:     "run `ottla standby promote kafka`",
		},
		"librdkafka": {
			clientDriver: pythonScript("standby.py", "confluent"),
			copier:       python("confluent", pythonNow),
			denied:       "TOPIC_AUTHORIZATION_FAILED",
			readOnly:     "POLICY_VIOLATION",
		},
		"franz-go": {
			clientDriver: franzMover{},
			copier:       gomod("franz-go", false),
			denied:       "TOPIC_AUTHORIZATION_FAILED",
			readOnly:     "POLICY_VIOLATION",
		},
	}
}

// eachClient runs a step for all clients at once, and ends the test if one fails.
func eachClient(t *testing.T, step string, do func(t *testing.T, name string, c movingClient)) {
	t.Helper()
	clients := movingClients(t)
	group := subtests(t, len(clients))
	for name, c := range clients {
		group.run(step+"/"+name, func(t *testing.T) { do(t, name, c) })
	}
	group.wait()
	if t.Failed() {
		t.FailNow()
	}
}

// write returns the first number that the client has not written, and its error.
func (c movingClient) write(t *testing.T, b *broker, topic string, first, end int, txnID string) (int, string) {
	t.Helper()
	out := c.run(t, "write", b.Addr, topic, strconv.Itoa(first), strconv.Itoa(end), txnID)
	number, failure, _ := strings.Cut(strings.TrimSpace(out), " ")
	next, err := strconv.Atoi(number)
	if err != nil {
		t.Fatalf("the client printed %q", out)
	}
	return next, failure
}

// fromGroup is the offset with which a client reads as a member of its group.
const fromGroup = -1

func (c movingClient) mustRead(t *testing.T, b *broker, topic, group string, offset int64, want string) {
	t.Helper()
	count := strconv.Itoa(len(strings.Fields(want)))
	out := c.run(t, "read", b.Addr, topic, group, count, strconv.FormatInt(offset, 10))
	if got := strings.Join(strings.Fields(out), " "); got != want {
		t.Errorf("from offset %d, group %s read %q, want %q", offset, group, got, want)
	}
}

// deny is followed by a topic in the arguments of the guide's ACL.
const deny = " --deny --principal User:* --operation write --topic "

// A Deny ACL stops the producers at Apache Kafka, and all applications continue at the promoted standby: idempotent
// producers, transactional copiers in the middle of their input, and Kafka Streams with its state.
func TestSwitchOverFromKafka(t *testing.T) {
	fullOnly(t)
	secured := []string{withAuthorizer, "allow.everyone.if.no.acl.found=true"}
	source := newBrokerOf(t, "kafka", append(secured, smallCleaner)...)
	m := mirroredPair{source, newBrokerOf(t, "ottla", secured...)}
	for name := range movingClients(t) {
		source.createTopic(t, name, 1)
		source.createTopic(t, name+"-copy", 1)
	}
	counter := newWordCounter(t, source)
	// As the guide warns, the first ACL of a topic ends the access that everybody had.
	source.command(t, 0, "acl add"+deny+"words")
	source.awaitOutput(t, 1, "consume words --end")
	source.command(t, 0, "acl remove"+deny+"words")
	source.command(t, 0, "acl add --principal User:* --operation all --topic *")
	m.standby.command(t, 0, "standby create kafka --execute --source "+source.Addr)
	counter.start(t, source)
	counter.count(t, source)

	const copiedFirst = 20
	written := m.writeUntilDenied(t, 2*copiedFirst)
	eachClient(t, "copy", func(t *testing.T, name string, c movingClient) {
		c.copier.run(t, "copy", source.Addr, name, name, name, name+"-copy", strconv.Itoa(copiedFirst))
	})
	plan := m.standby.command(t, 0, "standby promote kafka --accept-rights")
	mustContain(t, plan, "have members at the source: counter", "--topic TOPIC -b "+source.Addr)
	counter.send(t, source) // it stops while it processes these
	counter.stop()
	counter.send(t, source)
	source.command(t, 0, "acl add"+deny+"*")
	m.standby.command(t, 0, "standby promote kafka --accept-rights --execute")

	counter.start(t, m.standby)
	eachClient(t, "continue", func(t *testing.T, name string, c movingClient) {
		end := written[name] + 10
		if next, failure := c.write(t, m.standby, name, written[name], end, ""); next != end {
			t.Fatalf("writing %d: %s", next, failure)
		}
		c.copier.run(t, "copy", m.standby.Addr, name, name, name, name+"-copy", strconv.Itoa(end-copiedFirst))
		mustHaveNumbers(t, m.standby, name, "", end)
		mustHaveNumbers(t, m.standby, name+"-copy", name+" ", end)
	})
	counter.count(t, m.standby)
	counter.stop()
	counter.loseState(t)
	counter.start(t, m.standby)
	counter.count(t, m.standby)
	counter.stop()

	m.standby.command(t, 0, "standby status kafka")
	source.command(t, 0, "acl remove"+deny+"*")
	wait.For(t, "the end of the denial", func() error {
		forgotten := newClient(t, source.Addr, kgo.DefaultProduceTopic("words"))
		defer forgotten.Close()
		return forgotten.ProduceSync(t.Context(), kgo.StringRecord("late")).FirstErr()
	})
	m.standby.awaitOutput(t, problemCode, "standby status kafka", "only the source has 1 later offset")
	m.standby.command(t, 0, "standby delete kafka --execute")
}

// writeUntilDenied denies each client's writes to its topic once that has some records. It returns how many of them
// were acknowledged.
func (m mirroredPair) writeUntilDenied(t *testing.T, least int64) map[string]int {
	t.Helper()
	var mu sync.Mutex
	written := map[string]int{}
	eachClient(t, "deny", func(t *testing.T, name string, c movingClient) {
		producer := subtests(t, 1)
		defer producer.wait()
		producer.run("write", func(t *testing.T) {
			next, failure := c.write(t, m.source, name, 0, 10_000, "")
			mustContain(t, failure, c.denied)
			mu.Lock()
			defer mu.Unlock()
			written[name] = next
		})
		wait.Until(t, "records", func() bool { return endOffsets(t, m.source.Addr, name)[0] >= least })
		m.source.command(t, 0, "acl add"+deny+name)
	})
	return written
}

// mustHaveNumbers checks that the committed values of a topic are the numbers below end, each after a prefix.
func mustHaveNumbers(t *testing.T, b *broker, topic, prefix string, end int) {
	t.Helper()
	awaitTransactionsOf(t, b, topic)
	var got, want strings.Builder
	for _, r := range readAll(t, b.Addr, topic, 0, 0, endOffsets(t, b.Addr, topic)[0], true) {
		if !r.Attrs.IsControl() {
			fmt.Fprintf(&got, "%s\n", r.Value)
		}
	}
	for n := range end {
		fmt.Fprintf(&want, "%s%d\n", prefix, n)
	}
	if d := difference(got.String(), want.String()); d != "" {
		t.Errorf("%s: %s", topic, d)
	}
}

// awaitTransactionsOf waits until partition 0 of a topic has the markers of all its transactions.
func awaitTransactionsOf(t *testing.T, b *broker, topic string) {
	t.Helper()
	adm := b.adminClient(t)
	wait.Until(t, "the markers in "+topic, func() bool {
		bounds, err := boundsOf(t, adm, []string{topic})
		return err == nil && bounds[topic][0][1] == bounds[topic][0][2]
	})
}

// A wordCounter is the application of java/Streams.java, with the input that it has been given.
type wordCounter struct {
	app      *streamsApp
	stateDir string
	settings []string
	sent     map[string]int
	total    int
}

func newWordCounter(t *testing.T, b *broker) *wordCounter {
	t.Helper()
	b.createTopic(t, "words", 2)
	b.createTopic(t, "counts", 2)
	return &wordCounter{stateDir: t.TempDir(), sent: map[string]int{}}
}

func (w *wordCounter) start(t *testing.T, b *broker) {
	t.Helper()
	settings := append([]string{"state.dir=" + w.stateDir, "num.stream.threads=1"}, w.settings...)
	w.app = newStreamsApp(t, b, "counter", settings...)
	w.app.start(t)
}

func (w *wordCounter) stop() { w.app.End(syscall.SIGTERM) }

// loseState makes the next start restore the store from its changelog.
func (w *wordCounter) loseState(t *testing.T) {
	t.Helper()
	if err := os.RemoveAll(w.stateDir); err != nil {
		t.Fatal(err)
	}
}

func (w *wordCounter) send(t *testing.T, b *broker) {
	t.Helper()
	var records []*kgo.Record
	for i := range 200 {
		word := fmt.Sprint("word-", i%17)
		w.sent[word]++
		records = append(records, &kgo.Record{Topic: "words", Partition: int32(i % 2), Value: []byte(word)})
	}
	w.total += len(records)
	produceAll(t, b, records)
}

// count sends words, and checks that the output has every count since the first word once and in order.
func (w *wordCounter) count(t *testing.T, b *broker) {
	t.Helper()
	w.send(t, b)
	counts := newCounts(t, b)
	defer counts.cl.Close()
	counts.await(t, w.total, []*streamsApp{w.app})
	if !maps.Equal(counts.of, w.sent) {
		t.Fatalf("got the counts %v, want %v", counts.of, w.sent)
	}
}

// Apache Kafka is lost with an open transaction, and with records that the standby lacks. Before that, a mirror rejects
// writes with an error that no client retries.
func TestFailoverFromKafka(t *testing.T) {
	fullOnly(t)
	const topic = "events"
	const oneSharePartition = "share.coordinator.state.topic.num.partitions=1"
	source := newBrokerOf(t, "kafka", oneSharePartition, smallCleaner)
	m := mirroredPair{source, newBrokerOf(t, "ottla", oneSharePartition)}
	source.createTopic(t, topic, 1, "retention.ms=-1")
	produceWords(t, source, topic, "a b c d")
	eachClient(t, "start", func(t *testing.T, name string, c movingClient) {
		c.mustRead(t, source, topic, name, 0, "a b")
	})
	sharers := map[string]clientDriver{
		"share-java": newestJava().class(t, "Share"), "share-librdkafka": pythonScript("share.py", "confluent"),
	}
	for group := range sharers {
		setShareStart(t, source, group, topic, 2)
	}
	m.standby.command(t, 0, "standby create kafka --execute --source "+source.Addr)
	eachClient(t, "mirror", func(t *testing.T, name string, c movingClient) {
		for _, txnID := range []string{"", name} {
			_, failure := c.write(t, m.standby, topic, 0, 1, txnID)
			t.Log(failure)
			mustContain(t, failure, c.readOnly)
		}
	})

	openTransaction(t, source, topic, "open")
	produceWords(t, source, topic, "e")
	m.mustBeEqual(t, topic)
	m.standby.stop(t)
	produceWords(t, source, topic, "lost lost lost")
	insideGap := endOffsets(t, source.Addr, topic)[0]
	source.Kill()
	m.standby.start(t)
	m.standby.awaitOutput(t, problemCode, "standby status kafka", "lag:        unknown")
	m.standby.command(t, 0, "standby failover kafka")
	mustContain(t, m.standby.command(t, 0, "standby failover kafka --execute"), "transactions can be incomplete")

	produceWords(t, m.standby, topic, "x y z")
	eachClient(t, "read", func(t *testing.T, name string, c movingClient) {
		c.mustRead(t, m.standby, topic, name, fromGroup, "c d e x y z")
		c.mustRead(t, m.standby, topic, name+"-inside", insideGap, "x y z")
	})
	for group, client := range sharers {
		mustShare := func(want string) {
			got := strings.Fields(client.run(t, m.standby.Addr, group, topic, strconv.Itoa(strings.Count(want, "/"))))
			if strings.Join(got, " ") != want {
				t.Errorf("%s got the deliveries %q, want %s", group, got, want)
			}
		}
		mustShare("c/1 d/1 open/1 e/1 x/1 y/1 z/1") // a share group reads uncommitted records by default
		setShareStart(t, m.standby, group, topic, insideGap)
		mustShare("x/1 y/1 z/1")
	}
	eachClient(t, "write", func(t *testing.T, name string, c movingClient) {
		if next, failure := c.write(t, m.standby, topic, 0, 2, name); next != 2 {
			t.Errorf("writing %d: %s", next, failure)
		}
	})
}

// setShareStart sets the start offset of a share group in partition 0, once the group has no members.
func setShareStart(t *testing.T, b *broker, group, topic string, offset int64) {
	t.Helper()
	cl := newClient(t, b.Addr)
	defer cl.Close()
	req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{
		Topic:      topic,
		Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: offset}},
	}}}
	wait.For(t, "the start offset of "+group, func() error {
		resp, err := req.RequestWith(t.Context(), cl)
		if err != nil {
			return err
		}
		if resp.ErrorCode != 0 {
			return kerr.ErrorForCode(resp.ErrorCode)
		}
		return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	})
}

// franzMover is franz-go with the commands of python/standby.py, in this process.
type franzMover struct{}

func (f franzMover) run(t *testing.T, args ...string) string {
	t.Helper()
	number := func(i int) int64 {
		n, err := strconv.ParseInt(args[i], 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	if args[0] == "write" {
		return f.write(t, args[1], args[2], number(3), number(4), args[5])
	}
	return f.read(t, args[1], args[2], args[3], number(4), number(5))
}

func (franzMover) write(t *testing.T, addr, topic string, first, end int64, txnID string) string {
	t.Helper()
	opts := []kgo.Opt{kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner())}
	if txnID != "" {
		opts = append(opts, kgo.TransactionalID(txnID))
	}
	cl := newClient(t, addr, opts...)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(t.Context(), standbyTimeout)
	defer cancel()
	for n := first; n < end; n++ {
		if txnID != "" {
			if err := cl.BeginTransaction(); err != nil {
				t.Fatal(err)
			}
		}
		failure := cl.ProduceSync(ctx, kgo.StringRecord(strconv.FormatInt(n, 10))).FirstErr()
		if txnID != "" {
			if err := clienttest.End(ctx, cl, failure == nil); err != nil {
				t.Fatal(err)
			}
		}
		if failure != nil {
			return fmt.Sprint(n, " ", failure)
		}
		time.Sleep(10 * time.Millisecond)
	}
	return strconv.FormatInt(end, 10)
}

func (franzMover) read(t *testing.T, addr, topic, group string, count, offset int64) (values string) {
	t.Helper()
	opts := []kgo.Opt{kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeResetOffset(kgo.NoResetOffset())}
	if offset == fromGroup {
		opts = append(opts, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit())
	} else {
		from := map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(offset)}}
		opts = append(opts, kgo.ConsumePartitions(from))
	}
	cl := newClient(t, addr, opts...)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var last *kgo.Record
	for count > 0 {
		fetches := cl.PollRecords(ctx, int(count))
		if err := fetches.Err(); err != nil {
			t.Fatalf("after %q: %v", values, err)
		}
		for _, last = range fetches.Records() {
			values += string(last.Value) + "\n"
			count--
		}
	}
	var err error
	if offset == fromGroup {
		err = cl.CommitRecords(ctx, last)
	} else {
		err = kadm.NewClient(cl).CommitAllOffsets(ctx, group, kadm.OffsetsFromRecords(*last))
	}
	if err != nil {
		t.Fatal(err)
	}
	return values
}
