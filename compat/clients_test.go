package compat_test

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

var codecs = []string{"none", "gzip", "snappy", "lz4", "zstd"}

func newestJava() javaPeer { return javaPeer{"kafka_2.13", serverVersion} }

// Every client produces the same records with every codec, and every client consumes them all, byte
// for byte and at the expected offsets. Apache Kafka's dump tool then checks the log files.
func TestClients(t *testing.T) {
	setUp(t)
	t.Parallel()
	b := newBroker(t)
	rs := fixture()
	b.createTopic(t, "plain", fixturePartitions)
	goPeer{}.produce(t, b.Addr, "", rs, []string{"plain=none"})
	t.Run("RecordsGoInAndOutUnchanged", func(t *testing.T) { everyClientInEveryClientOut(t, b) })
	t.Run("StartingBroker", func(t *testing.T) { clientsPassOverAStartingBroker(t, b) })
	t.Run("Kcat", func(t *testing.T) { kcatCan(t, b) })
	t.Run("JavaAdmin", func(t *testing.T) { javaAdmin(t, b) })
	t.Run("FetchSessions", func(t *testing.T) { fetchSessions(t, b) })
	t.Run("LongPoll", func(t *testing.T) { longPoll(t, b) })
	t.Run("KafkaReadsTheDisk", func(t *testing.T) {
		b.stop(t)
		dumpAll(t, b.Data)
		dumpToolFindsCorruption(t, filepath.Join(b.Data, "plain-0"))
	})
	t.Run("RestartKeepsAll", func(t *testing.T) {
		b.start(t)
		awaitRecords(t, b.Addr, "plain", int64(len(rs)))
		b.stop(t)
	})
}

// A testClient produces the records, consumes them, or both.
type testClient struct {
	name  string
	peer  peer
	skips func(*kgo.Record) bool   // same meaning as the field of this name in type library
	reads func(line string) string // same meaning as the field of this name in type library
}

func everyClientInEveryClientOut(t *testing.T, b *broker) {
	producers := []testClient{
		{
			name: "franz-go-acks1",
			peer: goPeer{[]kgo.Opt{kgo.DisableIdempotentWrite(), kgo.RequiredAcks(kgo.LeaderAck())}},
		},
		{name: "franz-go-acks0", peer: goPeer{[]kgo.Opt{kgo.DisableIdempotentWrite(), kgo.RequiredAcks(kgo.NoAck())}}},
	}
	consumers := []testClient{{name: "franz-go-without-sessions", peer: goPeer{[]kgo.Opt{kgo.DisableFetchSessions()}}}}
	all := tested(t)
	for _, l := range all {
		p := testClient{name: l.topic(), peer: driverPeer{l.clientDriver}, skips: l.skips, reads: l.reads}
		producers = append(producers, p)
		consumers = append(consumers, p)
	}

	var mu sync.Mutex           // guards want, and works
	want := map[string]string{} // expected consumer output, by topic
	works := map[string]int{}   // by client, how many of its two phases (produce and consume) succeeded
	turn := func(group *subtestGroup, p testClient, do func(t *testing.T)) {
		group.run(p.name, func(t *testing.T) {
			do(t)
			if !t.Failed() {
				mu.Lock()
				defer mu.Unlock()
				works[p.name]++
			}
		})
	}
	t.Run("in", func(t *testing.T) {
		group := subtests(t, clientsAtOnce)
		defer group.wait()
		for _, p := range producers {
			turn(group, p, func(t *testing.T) {
				rs := fixture()
				if p.skips != nil {
					rs = slices.DeleteFunc(rs, p.skips)
				}
				var topics []string
				for _, codec := range codecs {
					name := p.name + "-" + codec
					b.createTopic(t, name, fixturePartitions)
					topics = append(topics, name+"="+codec)
				}
				p.peer.produce(t, b.Addr, writeFixture(t, rs), rs, topics)
				for _, topic := range topics {
					name, _, _ := strings.Cut(topic, "=")
					awaitRecords(t, b.Addr, name, int64(len(rs)))
					mu.Lock()
					want[name] = fixtureRead(rs)
					mu.Unlock()
				}
			})
		}
	})
	topics := slices.Sorted(maps.Keys(want))
	if len(topics) != len(producers)*len(codecs) {
		t.Fatalf("%d topics were written", len(topics))
	}
	t.Run("out", func(t *testing.T) {
		group := subtests(t, clientsAtOnce)
		defer group.wait()
		for _, c := range consumers {
			turn(group, c, func(t *testing.T) {
				dir := t.TempDir()
				c.peer.consume(t, b.Addr, dir, topics)
				for _, topic := range topics {
					got, err := os.ReadFile(filepath.Join(dir, topic))
					if err != nil {
						t.Error(err)
					} else if d := difference(string(got), c.read(want[topic])); d != "" {
						t.Errorf("%s as %s read it, %s", topic, c.name, d)
					}
				}
			})
		}
	})
	for _, l := range all {
		if works[l.topic()] == 2 {
			l.can(records, "yes")
			l.numbers(t, b, l.topic()+"-zstd")
		}
	}
}

// numbers checks whether every batch that a library wrote to a topic has a producer ID, and records
// the result as its support for idempotent producing.
func (l library) numbers(t *testing.T, b *broker, topic string) {
	t.Helper()
	all := 0
	with := 0
	readTopic(t, b.Addr, topic, func(r *kgo.Record) {
		all++
		if r.ProducerID >= 0 {
			with++
		}
	})
	want := 0
	if l.has(idempotence) {
		want = all
	}
	if with != want || all == 0 {
		t.Errorf("%s: %d of %d records have a producer id, want %d", topic, with, all, want)
		return
	}
	l.can(idempotence, map[bool]string{true: "yes", false: "none"}[with > 0])
}

// read converts records in text form to the output that this client is expected to print for them.
func (p testClient) read(records string) string {
	if p.reads == nil {
		return records
	}
	var out strings.Builder
	for line := range strings.Lines(records) {
		out.WriteString(p.reads(line))
	}
	return out.String()
}

// topic returns the library's name and version as a valid topic name.
func (l library) topic() string { return unfit.ReplaceAllString(l.name, "") + "-" + l.version }

var unfit = regexp.MustCompile(` .*|[^a-z-]`)

var emptyHeader = regexp.MustCompile(`=(,|\n)`)

func javaAdmin(t *testing.T, b *broker) {
	const want = `nodes 1 controller true id true
create ok
create again TopicExistsException
bad name InvalidTopicException
too many replicas InvalidReplicationFactorException
no partitions InvalidPartitionsException
bad setting InvalidConfigurationException
unknown setting InvalidConfigurationException
listed true
partition 0 leader true replicas 1 isr 1
partition 1 leader true replicas 1 isr 1
partition 2 leader true replicas 1 isr 1
topic id true internal false
cleanup.policy delete DEFAULT_CONFIG
max.message.bytes 2000000 DYNAMIC_TOPIC_CONFIG
retention.ms 123456789 DYNAMIC_TOPIC_CONFIG
segment.bytes 1073741824 DEFAULT_CONFIG
offset EarliestSpec 0 -1
offset LatestSpec 10 -1
offset MaxTimestampSpec 5 2000
offset TimestampSpec 4 1040
offset TimestampSpec -1 -1
delete ok
describe deleted UnknownTopicOrPartitionException
delete again UnknownTopicOrPartitionException
create after delete ok
`
	if d := difference(newestJava().class(t, "Client").run(t, "admin", b.Addr), want); d != "" {
		t.Error(d)
	}
}
