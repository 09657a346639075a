package released_test

import (
	"archive/tar"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// format1Properties is the server.properties template for the format 1 test data. Its arguments are
// the addresses of the three listeners.
const format1Properties = `process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://%s,SASL_PLAINTEXT://%s,CONTROLLER://%s
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
log.dirs=data
auto.create.topics.enable=false
offsets.topic.replication.factor=1
offsets.topic.num.partitions=2
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=2
group.initial.rebalance.delay.ms=0
log.index.interval.bytes=100
log.cleaner.backoff.ms=100
metadata.log.max.record.bytes.between.snapshots=2000
`

// format1Commands are the ottla commands that create the contents of the test data's metadata log.
const format1Commands = `topic create codecs --partitions 5 --config retention.ms=-1
topic create compacted --config cleanup.policy=compact --config segment.ms=1 --config min.cleanable.dirty.ratio=0
topic create trimmed
topic create payments
topic create deleted
topic delete deleted
topic add-partitions trimmed 2
user create alice --mechanism SCRAM-SHA-256
user create bob --mechanism SCRAM-SHA-512
acl add --principal User:alice --operation read,write --topic cod --prefix
acl add --principal User:bob --operation all --topic *
acl add --principal User:bob --operation write --topic codecs --deny
acl add --principal User:alice --host 192.0.2.1 --operation read --group classic
quota set --user alice producer_byte_rate=1000000 request_percentage=150.5
quota set --user <default> --client reports consumer_byte_rate=2000000
quota set --ip 192.0.2.1 connection_creation_rate=100
config set cluster log.retention.ms=-1
config set broker 1 log.cleaner.threads=2
config set group consumer consumer.session.timeout.ms=60000
config set topic payments max.message.bytes=500000`

// TestRegenerateFormat1 has the released program write the data that TestFormat1Opens reads:
//
//	go test ./internal/test/released -run TestRegenerateFormat1 -regenerate
func TestRegenerateFormat1(t *testing.T) {
	onlyToRegenerate(t)
	n := newOldNode(t, testbed.OttlaAt(t, "0.1.0"), "")
	c := n.start()
	n.writeTopics(c)
	writeGroups(c)
	writeTransactions(c)
	want := c.state()

	writeArchive(t, format1Archive, func(archive *tar.Writer) {
		n.stop(syscall.SIGKILL)
		n.addTo(archive, "killed")
		compareState(t, n.start().state(), want)
		n.stop(syscall.SIGTERM)
		n.addTo(archive, "clean")
	})
	writeFile(t, format1State, strings.Join(want, "\n")+"\n")
}

// writeTopics writes the metadata and the records that are not part of a transaction.
func (n *oldNode) writeTopics(c *client) {
	for line := range strings.Lines(format1Commands) {
		n.run(line)
	}
	writeRecords(c)
	n.run("topic delete-records trimmed:0 --before 2")
}

// writeGroups leaves a group of each protocol with a member, and a group that has only an offset.
func writeGroups(c *client) {
	member, generation := c.joinClassic("classic", "codecs")
	c.commit("classic", member, generation, "codecs", 1)
	member, generation = c.joinConsumer("consumer", "codecs")
	c.commit("consumer", member, generation, "codecs", 2)
	c.commit("simple", "", -1, "trimmed", 3)
}

func writeRecords(c *client) {
	codecs := []kgo.CompressionCodec{
		kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(),
		kgo.ZstdCompression(),
	}
	for p, codec := range codecs {
		producer := c.with(kgo.ProducerBatchCompression(codec))
		for i := range 3 {
			producer.produce("codecs", int32(p), fmt.Sprint("key-", i), strings.Repeat(fmt.Sprint("value ", p, i), 50))
		}
	}
	for i := range 4 {
		c.produce("trimmed", 0, "key", fmt.Sprint(i))
	}
	for i, key := range []string{"a", "b", "a", "c", "b"} {
		c.produce("compacted", 0, key, fmt.Sprint(i))
	}
	check(c.t, c.kgo.ProduceSync(c.ctx, &kgo.Record{Topic: "compacted", Key: []byte("c")}).FirstErr())
	wait.For(c.t, "compaction", func() error { // produce records with new keys, which roll the segment without adding anything to compact
		end := c.produce("compacted", 0, fmt.Sprint("last-", c.end("compacted")), "x") + 1
		if left := len(c.read("compacted", 0, 0, end, kgo.ReadUncommitted())); left != int(end)-3 {
			return fmt.Errorf("%d of %d records are left, want 3 compacted away", left, end)
		}
		return nil
	})
}

// end returns the end offset of partition 0.
func (c *client) end(topic string) int64 {
	ends, err := c.adm.ListEndOffsets(c.ctx, topic)
	check(c.t, errors.Join(err, ends.Error()))
	return ends[topic][0].Offset
}

// writeTransactions leaves a committed, an aborted and an open transaction. The open one
// also has a pending offset of the group "simple".
func writeTransactions(c *client) {
	for _, txn := range []struct {
		id, state string
		end       kgo.TransactionEndTry
	}{{"committed", "CompleteCommit", kgo.TryCommit}, {"aborted", "CompleteAbort", kgo.TryAbort}} {
		producer := c.begin(txn.id)
		producer.produce("payments", 0, "key", txn.id)
		check(c.t, producer.kgo.EndTransaction(c.ctx, txn.end))
		c.awaitTransaction(txn.id, txn.state)
	}
	c.begin("open").produce("payments", 0, "key", "open")
	txn := c.awaitTransaction("open", "Ongoing")
	topics, err := c.adm.ListTopics(c.ctx, "trimmed")
	check(c.t, err)
	p := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	p.Offset = pendingOffset
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID = "open"
	req.Group = "simple"
	req.ProducerID = txn.ProducerID
	req.ProducerEpoch = txn.ProducerEpoch
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{
		{Topic: "trimmed", TopicID: topics["trimmed"].ID, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{p}},
	}
	resp, err := req.RequestWith(c.ctx, c.kgo)
	check(c.t, err)
	c.checkCode("TxnOffsetCommit", resp.Topics[0].Partitions[0].ErrorCode)
}

// oldNode is a running process of the released Ottla binary.
type oldNode struct {
	t              *testing.T
	exe, dir, addr string
	running        *process.Process
}

// newOldNode prepares a node with format1Properties and additional ones, on free ports.
func newOldNode(t *testing.T, exe, properties string) *oldNode {
	n := &oldNode{t: t, exe: exe, dir: t.TempDir(), addr: testbed.FreeAddr(t)}
	text := fmt.Sprintf(format1Properties, n.addr, testbed.FreeAddr(t), testbed.FreeAddr(t))
	writeFile(t, filepath.Join(n.dir, "server.properties"), text+properties)
	return n
}

func (n *oldNode) start() *client {
	cmd := exec.Command(n.exe, "serve", "server.properties", "--quiet", "--log-level", "warn")
	cmd.Dir = n.dir // log.dirs is relative, so that the data can be opened anywhere
	n.running = testbed.Start(n.t, cmd)
	c := newClient(n.t, kgo.SeedBrokers(n.addr))
	n.running.Await(n.t, "the node", func() error { return c.kgo.Ping(c.ctx) })
	return c
}

func (n *oldNode) run(line string) {
	cmd := exec.Command(n.exe, append(strings.Fields(line), "-b", n.addr)...)
	cmd.Stdin = strings.NewReader(password + "\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		n.t.Fatalf("ottla %s: %v\n%s", line, err, out)
	}
}

func (n *oldNode) stop(signal syscall.Signal) {
	n.running.End(signal)
	if signal != syscall.SIGKILL {
		check(n.t, n.running.Wait())
	}
}

// addTo adds the directory of a stopped node to an archive. It leaves out the ballast file: megabytes
// of random bytes that are never read.
func (n *oldNode) addTo(archive *tar.Writer, prefix string) {
	check(n.t, os.RemoveAll(filepath.Join(n.dir, "data", ".ottla_ballast")))
	pack(n.t, archive, prefix, n.dir)
}
