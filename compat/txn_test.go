package compat_test

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The libraries that support transactions take turns copying part of a topic. Each resumes at the
// previous one's committed offsets and aborts some transactions. With any client, read_committed
// returns every value once, and read_uncommitted also returns the aborted values.
func TestTransactions(t *testing.T) {
	setUp(t)
	t.Parallel()
	b := newBroker(t, "transaction.abort.timed.out.transaction.cleanup.interval.ms=500")
	const (
		parts = 3
		each  = 21
	)
	for topic, n := range map[string]int32{"from": parts, "to": parts, "fenced": 1} {
		b.createTopic(t, topic, n)
	}
	cl := newClient(t, b.Addr, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer cl.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Minute)
	defer cancel()
	all := tested(t)
	copiers := slices.DeleteFunc(slices.Clone(all), func(l library) bool { return !l.has(transactions) })
	var want []string
	for i := range len(copiers) * each {
		value := fmt.Sprintf("value %03d", i)
		want = append(want, value)
		err := cl.ProduceSync(ctx, &kgo.Record{
			Topic:     "from",
			Partition: int32(i % parts),
			Value:     []byte(value),
		}).FirstErr()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, l := range all {
		t.Run(l.topic(), func(t *testing.T) {
			l.try(t, transactions, func() string {
				return difference(
					l.run(t, "copy", b.Addr, l.topic(), "copiers", "from", "to", fmt.Sprint(each)),
					fmt.Sprintf("copied %d, aborted 3\n", each),
				)
			})
			awaitTransactions(t, b.Addr)
		})
	}

	values := readTo(t, b, "read_committed")
	var got []string
	for _, line := range values {
		_, value, _ := strings.Cut(line, " ")
		got = append(got, value)
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("%d values were copied, want %d: %q", len(got), len(want), got)
	}
	t.Run("read", func(t *testing.T) {
		group := subtests(t, clientsAtOnce)
		defer group.wait()
		for _, l := range all {
			group.run(l.topic(), func(t *testing.T) {
				l.try(t, committed, func() string {
					return difference(l.run(t, "read", b.Addr, "to", "read_committed"), strings.Join(values, "\n")+"\n")
				})
			})
		}
	})
	if n := len(readTo(t, b, "read_uncommitted")); n < len(want)+3*len(copiers) {
		t.Errorf("with what was aborted there are %d values", n)
	}
	offsets, err := kadm.NewClient(cl).FetchOffsets(ctx, "copiers")
	for p := range int32(parts) {
		if o, ok := offsets.Lookup("from", p); err != nil || !ok || o.At != int64(len(want)/parts) {
			t.Errorf("the group has committed %v for partition %d: %v", o.At, p, err)
		}
	}
	t.Run("fenced", func(t *testing.T) { fencedProducers(t, b) })
	b.stop(t)
	if b.kind == "ottla" {
		dumpAll(t, b.Data)
		transactionLog(t, b, copiers)
	}
}

// readTo returns the sorted values of the topic "to", as read by the Java client.
func readTo(t *testing.T, b *broker, level string) []string {
	t.Helper()
	return strings.Split(strings.TrimSpace(newestJava().run(t, "read", b.Addr, "to", level)), "\n")
}

// fencedProducers tests two Java producers with the same transactional ID, and a producer whose
// transaction timed out.
func fencedProducers(t *testing.T, b *broker) {
	javaOut := func(t *testing.T, args ...string) string {
		t.Helper()
		return newestJava().class(t, "Transactions").run(t, append([]string{b.Addr}, args...)...)
	}
	if got, want := javaOut(t, "fence", "rivals", "fenced"), strings.TrimPrefix(`
the first commits: ProducerFencedException
the second commits: done
the second aborts nothing: done
the second commits nothing: done
`, "\n"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	if got, want := javaOut(t, "late", "late", "fenced"), strings.TrimPrefix(`
commits too late: InvalidTxnStateException
aborts: KafkaException
goes on: KafkaException
`, "\n"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	got := javaOut(t, "read", "fenced", "read_committed")
	if !strings.Contains(got, "of the second\n") || strings.Contains(got, "not committed") ||
		strings.Contains(got, "too late") {
		t.Errorf("committed is %q", got)
	}
}

// transactionLog checks the transaction coordinators' records with Apache Kafka's dump tool.
func transactionLog(t *testing.T, b *broker, copiers []library) {
	files, err := filepath.Glob(filepath.Join(b.Data, "__transaction_state-*", "*.log"))
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	var lines []string
	for line := range strings.Lines(kafkaTool(t, "DumpLogSegments").run(
		t, "--files", strings.Join(files, ","), string(dumpTxns),
	)) {
		lines = append(lines, line)
	}
	ids := []string{"rivals"}
	for _, l := range copiers {
		ids = append(ids, l.topic())
	}
	for _, id := range ids {
		for status := range 6 {
			if !slices.ContainsFunc(lines, func(line string) bool {
				return strings.Contains(line, `"transactionalId":"`+id+`"`) &&
					strings.Contains(line, fmt.Sprintf(`"transactionStatus":%d,`, status))
			}) {
				t.Errorf("the dump tool shows no record of %s in state %d:\n%.4000s",
					id, status, strings.Join(lines, ""))
				return
			}
		}
	}
}

// openTransactions leaves one transaction open, one completed and one hanging. While partition
// verification is disabled, a transaction can be unknown to its coordinator.
const openTransactions = `
case EndTxn three-transactions versions=4-4
  topic t partitions=2
  until Coordinators[1].ErrorCode=0
  FindCoordinator CoordinatorType:1 CoordinatorKeys:[open]
  until ErrorCode=0
  InitProducerId TransactionalID:open TransactionTimeoutMillis:600000
  let p ProducerID
  until Topics[t].Partitions[0].ErrorCode=0
  Produce TransactionID:open part(t 0 batch(n=2 attr=16 pid=$p epoch=0 seq=0))
  until Topics[t].Partitions[1].ErrorCode=0
  Produce TransactionID:open part(t 1 batch(n=3 attr=16 pid=$p epoch=0 seq=0))
  until ErrorCode=0
  InitProducerId TransactionalID:closed TransactionTimeoutMillis:600000
  let q ProducerID
  AddPartitionsToTxn/3 TransactionalID:closed ProducerID:$q ProducerEpoch:0 Topics:[{Topic:t Partitions:[0]}]
  EndTxn TransactionalID:closed ProducerID:$q ProducerEpoch:0 Commit:true
  until TransactionStates[closed].State=CompleteCommit
  DescribeTransactions TransactionalIDs:[closed]
  IncrementalAlterConfigs Resources:[{ResourceType:4 ResourceName:"" Configs:[{Name:transaction.partition.verification.enable Op:0 Value:"false"}]}]
  until Topics[t].Partitions[1].ErrorCode=0
  Produce/11 TransactionID:lost part(t 1 batch(n=1 attr=16 pid=555 epoch=0 seq=0))
`

// Apache Kafka's transactions tool prints the same output for both brokers when it lists
// transactions, finds hanging ones and aborts them.
func TestTransactionsCommand(t *testing.T) {
	fullOnly(t)
	kafka, ottla := startPeers(t, quickIdle)
	cases, err := parseCases(openTransactions)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range []*peerBroker{kafka, ottla} {
		answers, err := p.side("").playCase(cases[0], 4, "broker")
		if err != nil || answers[len(answers)-1].text["Topics[t].Partitions[1].ErrorCode"] != "0" {
			t.Fatalf("%s: %v, %v", p.kind, err, answers[len(answers)-1])
		}
	}
	var commands []string
	for _, line := range []string{
		"list",
		"list --duration-filter 1000000",
		"list --transactional-id-pattern open.*",
		"list --transactional-id-pattern (",
		"describe --transactional-id open", "describe --transactional-id nobody",
		"describe-producers --topic t --partition 0",
		"find-hanging --broker-id 1", "find-hanging --topic t --max-transaction-timeout 0", "find-hanging --topic none",
		"abort --topic t --partition 1 --start-offset 7",
		"abort --topic t --partition 1 --start-offset 3",
		"find-hanging --broker-id 1",
		"abort --topic t --partition 1 --start-offset 0", "describe-producers --topic t --partition 1",
		"abort --topic t --partition 0 --producer-id 77 --producer-epoch 0 --coordinator-epoch 0",
		"forceTerminateTransaction --transactionalId open", "forceTerminateTransaction --transactionalId nobody",
		"list --transactional-id-pattern open|closed", "describe-producers --topic t --partition 0",
	} {
		commands = append(commands, "TransactionsCommand --bootstrap-server $broker "+line)
	}
	compareTools(t, kafka, ottla, commands)
}
