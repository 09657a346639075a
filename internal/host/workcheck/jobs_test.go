package workcheck

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/groupoffset"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
)

const day = 24 * time.Hour

// An agingCluster has the default retention of records, tombstones and offsets, and clocks that a test puts forward.
type agingCluster struct {
	*watchedCluster
	ahead atomic.Int64
}

func startAging(t *testing.T, nodes int, props memcluster.Props) *agingCluster {
	all := memcluster.Props{
		"ottla.clock.jump.wait.ms":            "0",
		"log.retention.check.interval.ms":     "5000",
		"log.cleaner.backoff.ms":              "5000",
		"offsets.retention.check.interval.ms": "5000",
	}
	maps.Copy(all, props)
	c := &agingCluster{watchedCluster: &watchedCluster{
		Cluster:  tiertest.New(t, nodes, all).Cluster,
		watchers: map[*memcluster.Node]*Watcher{},
	}}
	c.AwaitsJobs = true // as in the program; otherwise retention could run between a node's start and watch
	for _, n := range c.Nodes {
		n.WallClock = c.now
	}
	c.Start(c.Nodes...)
	for _, n := range c.Nodes {
		c.watch(n, n.DialAsSelf())
	}
	c.createCompacted(defaultConfigTopic)
	c.createCompacted(catalog.Topic)
	return c
}

func (c *agingCluster) now() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) }

// pass puts the clocks forward, and gives the brokers time to apply retention.
func (c *agingCluster) pass(d time.Duration) {
	time.Sleep(2 * interval) // the watchers read the new connectors and views
	c.ahead.Add(int64(d))
	time.Sleep(50 * time.Second)
}

// write writes one batch for each record. A record without "=" is a tombstone.
func (c *agingCluster) write(topic string, records ...string) {
	c.T.Helper()
	client := c.Client()
	defer client.Close()
	for _, text := range records {
		key, value, hasValue := strings.Cut(text, "=")
		r := &kgo.Record{Topic: topic, Key: []byte(key), Timestamp: c.now()}
		if hasValue {
			r.Value = []byte(value)
		}
		c.check(client.ProduceSync(c.Context(), r).FirstErr())
	}
}

// createFilled creates a topic with two records.
func (c *agingCluster) createFilled(topic string, configs memcluster.Props) {
	c.T.Helper()
	c.CreateTopic(topic, 1, configs)
	c.write(topic, "a=1", "b=2")
}

// storeSink stores a stopped sink. properties are members of a JSON object.
func (c *agingCluster) storeSink(name, properties string) {
	c.T.Helper()
	c.write(defaultConfigTopic,
		fmt.Sprintf(`connector-%s={"properties":{"connector.class":"TestSink",%s}}`, name, properties),
		fmt.Sprintf(`target-state-%s={"state":"PAUSED","state.v2":"STOPPED"}`, name))
}

func (c *agingCluster) storeQuery(kind catalog.Kind, name, input string) (group string) {
	c.T.Helper()
	const entry = `%s/x={"version":1,"kind":%q,"name":%[1]q,"id":"x","inputs":[%[3]q]}`
	c.write(catalog.Topic, fmt.Sprintf(entry, name, kind, input))
	return (&catalog.Entry{Name: name, ID: "x"}).Application()
}

func (c *agingCluster) commit(group, topic string, offset int64) {
	c.T.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1)
	c.check(c.Admin().CommitAllOffsets(c.Context(), group, offsets))
}

func (c *agingCluster) moveQueue(group, topic string, offset int64) {
	c.T.Helper()
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID = group
	req.Topics = []kmsg.AlterShareGroupOffsetsRequestTopic{{
		Topic:      topic,
		Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: offset}},
	}}
	resp, err := req.RequestWith(c.Context(), c.Client())
	c.check(err)
	c.check(kerr.ErrorForCode(resp.ErrorCode))
	c.check(kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode))
}

// wantStart checks the log start offset of each running replica.
func (c *agingCluster) wantStart(when, topic string, want model.Offset) {
	c.T.Helper()
	for n := range c.watchers {
		hosted, _ := n.Image().Topic(topic)
		if local := n.Broker().TopicByID(hosted.ID); local != nil && local.Partition(0).StartOffset() != want {
			c.T.Errorf("%s, %s starts at %d on node %d, want %d",
				when, topic, local.Partition(0).StartOffset(), n.ID, want)
		}
	}
}

// waits returns what the nodes report about retention.
func (c *agingCluster) waits() (all string) {
	for n := range c.watchers {
		for _, found := range n.Broker().Conditions() {
			if found.Kind == "retention_waits" {
				all += found.What + "\n"
			}
		}
	}
	return all
}

// wantOvertaken checks the causes for which the nodes have deleted records of a topic that a reader had not processed.
func (c *agingCluster) wantOvertaken(topic string, want ...string) {
	c.T.Helper()
	events, err := admin.New(c.Client(), admin.Options{}).Events(c.Context())
	c.check(err)
	var got []string
	for _, e := range events {
		if e.Kind == destructive.ReaderOvertaken && e.Topic == topic {
			got = append(got, e.Why)
		}
	}
	if !slices.Equal(got, want) {
		c.T.Errorf("the readers of %s were overtaken for the causes %q, want %q", topic, got, want)
	}
}

// A readerCase sets up one reader of a topic with two records, of which the reader has processed the first at most.
type readerCase struct {
	topic   string
	configs memcluster.Props
	setUp   func(c *agingCluster, topic string)
	holder  string // as the condition names it; "" if retention must not wait
	// processed is the number of records that the holder has processed. They expire although their segment stays.
	processed model.Offset
}

func readerCases() []readerCase {
	sink := func(properties string, offset int64) func(*agingCluster, string) {
		return func(c *agingCluster, topic string) {
			c.storeSink(topic, fmt.Sprintf(`"topics":" other, %s"`, topic)+properties)
			if offset >= 0 {
				c.commit("connect-"+topic, topic, offset)
			}
		}
	}
	const latest = `,"consumer.override.auto.offset.reset":"latest"`
	return []readerCase{
		{topic: "sink", setUp: sink("", 1), holder: "sink sink", processed: 1},
		{topic: "uncommitted", setUp: sink("", -1), holder: "sink uncommitted"},
		{topic: "tiered", configs: tiertest.Tiered(), setUp: sink("", 0), holder: "sink tiered"},
		{topic: "matched", holder: "sink all", setUp: func(c *agingCluster, _ string) {
			c.storeSink("all", `"topics.regex":"match.*","ottla.topics.exclude":"matched-but-excluded"`)
		}},
		{topic: "view", holder: "view v", processed: 1, setUp: func(c *agingCluster, topic string) {
			c.commit(c.storeQuery(catalog.View, "v", topic), topic, 1)
		}},
		{topic: "insert", holder: "query q", setUp: func(c *agingCluster, topic string) {
			c.storeQuery(catalog.Insert, "q", topic)
		}},
		{topic: "queue", holder: "share group workers", processed: 1, setUp: func(c *agingCluster, topic string) {
			c.moveQueue("workers", topic, 1)
		}},
		{topic: "stream", holder: "application counts", processed: 1, setUp: func(c *agingCluster, topic string) {
			c.commitAsApplication("counts", topic, 1)
		}},

		{topic: "unread", setUp: func(*agingCluster, string) {}},
		{topic: "matched-but-excluded", setUp: func(*agingCluster, string) {}},
		{topic: "consumer", setUp: func(c *agingCluster, topic string) { c.commit("connect-none", topic, 0) }},
		{topic: "done", setUp: sink("", 2)},
		{topic: "done-queue", setUp: func(c *agingCluster, topic string) { c.moveQueue("workers", topic, 2) }},
		{topic: "done-in-own-group", setUp: func(c *agingCluster, topic string) {
			sink(`,"consumer.override.group.id":"own"`, 0)(c, topic)
			c.commit("own", topic, 2)
		}},
		{topic: "from-latest", setUp: sink(latest, -1)},
		{topic: "stated-time", configs: memcluster.Props{"retention.ms": "604800000"}, setUp: sink("", 0)},
		{topic: "stated-size", configs: memcluster.Props{"retention.bytes": "0"}, setUp: sink("", 0)},
		{topic: "source", setUp: func(c *agingCluster, topic string) {
			c.write(defaultConfigTopic,
				`connector-in={"properties":{"connector.class":"MirrorSourceConnector","topics":"source"}}`)
		}},
		{topic: "deleted", setUp: func(c *agingCluster, topic string) {
			sink("", 0)(c, topic)
			c.write(defaultConfigTopic, "connector-"+topic, "target-state-"+topic)
		}},
		{topic: "dropped", setUp: func(c *agingCluster, topic string) {
			c.commitAsApplication(c.storeQuery(catalog.View, "d", topic), topic, 0)
			c.write(catalog.Topic, "d/x")
		}},
	}
}

func TestDefaultRetentionWaitsForSinksViewsAndQueues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startAging(t, 3, nil)
		for _, x := range readerCases() {
			c.createFilled(x.topic, x.configs)
			x.setUp(c, x.topic)
		}
		until := c.now().Add(37 * day).UTC().Format(time.DateOnly)
		c.pass(8*day + time.Hour)
		for _, x := range readerCases() {
			want := model.Offset(2)
			if x.holder != "" {
				want = x.processed
			}
			c.wantStart("after 8 days", x.topic, want)
			report := fmt.Sprintf("records of topic %s for %s, which has not processed them, until about %s",
				x.topic, x.holder, until)
			if x.holder != "" && !strings.Contains(c.waits(), report) ||
				x.holder == "" && strings.Contains(c.waits(), "topic "+x.topic+" ") {
				t.Errorf("topic %s, held by %q until %s: the conditions are\n%s", x.topic, x.holder, until, c.waits())
			}
		}

		// Retention goes on once a reader has caught up, or is deleted.
		c.commit("connect-sink", "sink", 2)
		c.write(defaultConfigTopic, "connector-uncommitted")
		c.pass(28 * day)
		c.wantStart("after the sink has caught up", "sink", 2)
		c.wantStart("after the sink was deleted", "uncommitted", 2)
		c.wantStart("after 36 days", "view", 1)
		c.wantStart("after 36 days", "tiered", 0)

		c.pass(day)
		for _, x := range readerCases() {
			c.wantStart("after 37 days", x.topic, 2)
		}
		if waits := c.waits(); waits != "" {
			t.Errorf("after 37 days, the conditions are\n%s", waits)
		}
		for _, x := range readerCases() {
			var want []string
			if x.holder != "" && x.topic != "sink" && x.topic != "uncommitted" {
				want = []string{"retention stopped waiting for " + x.holder + " after 30 days"}
			}
			c.wantOvertaken(x.topic, want...)
		}
	})
}

func TestRetentionWaitsForRecordsThatArrivedLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startAging(t, 1, nil)
		c.CreateTopic("t", 1, nil)
		c.storeSink("out", `"topics":"t"`)
		old := &kgo.Record{Topic: "t", Timestamp: c.now().Add(-365 * day)}
		c.check(c.Client().ProduceSync(c.Context(), old).FirstErr())
		c.pass(36 * day)
		c.wantStart("36 days after the arrival", "t", 0)
		c.pass(2 * day)
		c.wantStart("38 days after the arrival", "t", 1)
	})
}

func TestRetentionThatIsStatedForABrokerDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startAging(t, 1, memcluster.Props{"log.retention.hours": "168"})
		c.createFilled("t", nil)
		c.storeSink("out", `"topics":"t"`)
		c.pass(8 * day)
		c.wantStart("after 8 days", "t", 2)
	})
}

func TestRetentionDoesNotWaitForATransactionMarker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startAging(t, 1, nil)
		c.CreateTopic("t", 1, nil)
		client := c.Client(kgo.TransactionalID("writer"))
		c.check(client.BeginTransaction())
		c.check(client.ProduceSync(c.Context(), &kgo.Record{Topic: "t"}).FirstErr())
		c.check(client.EndTransaction(c.Context(), kgo.TryCommit))
		c.storeSink("out", `"topics":"t"`)
		c.commit("connect-out", "t", 1)
		c.pass(8 * day)
		c.wantStart("after 8 days", "t", 2)
	})
}

func TestRetentionStopsWaitingWhenTheDiskOfAFollowerFills(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// The days pass only on the wall clock, and do not roll the tiered segment.
		c := startAging(t, 2, memcluster.Props{"ottla.log.dir.reserve.bytes": "0", "ottla.tier.roll.ms": "1000"})
		c.createFilled("t", nil)
		c.createFilled("tiered", tiertest.Tiered())
		c.storeSink("out", `"topics":"t,tiered"`)
		follower := c.Node(3 - c.Leader("t", 0).ID)
		ballast, err := follower.Disk.OpenFile("/ballast", os.O_CREATE|os.O_WRONLY, 0o600)
		c.check(err)
		_, err = ballast.WriteAt(make([]byte, 16<<20), 0)
		c.check(err)
		fill := func(percent int64) {
			total, usable, err := follower.Disk.Space(memcluster.DataDir)
			c.check(err)
			follower.Disk.SetSpace((total - usable) * 100 / percent)
		}
		c.pass(8 * day)
		fill(75)
		c.pass(0)
		c.wantStart("at 75 %", "t", 0)
		follower.Disk.SetReserved(1 << 30)
		c.pass(0)
		c.wantStart("at 75 % beside blocks that are reserved for root", "t", 0)
		follower.Disk.SetReserved(0)
		fill(85)
		c.pass(0)
		c.wantStart("at 85 %", "t", 2)
		c.wantOvertaken("t", "retention stopped waiting for sink out because a disk is 80% full")
		c.wantOvertaken("tiered")
		c.wantStart("at 85 %, with the records in the object store", "tiered", 0)
	})
}

func TestRetentionWaitsWhileItCannotFindTheReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startAging(t, 1, memcluster.Props{"ottla.rebalance.enable": "false"})
		c.createFilled("t", nil)
		c.commit("reader", "t", 1)

		// The only replica of a config topic is down.
		secret := kmsg.CreateTopicsRequestTopicConfig{Name: "ottla.secret", Value: new("true")}
		other := c.createOffline("etl-configs", secret)
		c.pass(8 * day)
		c.wantStart("while the broker is down", "t", 0)
		c.wantOffset("while the broker is down", "reader", true)
		if waits := c.waits(); waits != "" {
			t.Errorf("a short outage is reported: %s", waits)
		}
		time.Sleep(15 * time.Minute)
		if waits := c.waits(); !strings.Contains(waits, "etl-configs") {
			t.Errorf("the conditions do not name the cause: %q", waits)
		}

		c.Start(other)
		c.watch(other, other.DialAsSelf())
		c.pass(0)
		c.wantStart("after the broker's return", "t", 2)
		c.wantOffset("after the broker's return", "reader", false)
	})
}

func TestEachReplicaKeepsTombstonesForASink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startAging(t, 2, nil)
		topics := []string{"behind", "done", "stated"}
		for _, topic := range topics {
			configs := memcluster.Props{
				"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0",
			}
			if topic == "stated" {
				configs["delete.retention.ms"] = "86400000"
			}
			c.CreateTopic(topic, 1, configs)
			c.write(topic, "k=1", "k")
		}
		c.storeSink("out", `"topics":"behind,done,stated"`)
		c.commit("connect-out", "behind", 1)
		c.commit("connect-out", "done", 2)
		c.commit("connect-out", "stated", 1)
		compactAfter := func(d time.Duration) {
			c.pass(d)
			for range 3 { // the replicas also wait for each other
				for _, topic := range topics {
					c.write(topic, "other=1")
				}
				time.Sleep(15 * time.Second)
			}
		}
		wantTombstones := func(when, want string) {
			t.Helper()
			for _, n := range c.Nodes {
				var kept []string
				for _, topic := range topics {
					if hasRecordAt(t, n, topic, 1) {
						kept = append(kept, topic)
					}
				}
				if got := strings.Join(kept, " "); got != want {
					t.Errorf("%s, node %d has the tombstones of %q, want %q", when, n.ID, got, want)
				}
			}
		}
		compactAfter(0)
		compactAfter(2 * day)
		wantTombstones("after 2 days", "behind")
		if waits := c.waits(); strings.Count(waits, "tombstones of topic behind for sink out") != 1 {
			t.Errorf("the conditions are %q", waits)
		}
		compactAfter(30 * day)
		wantTombstones("after 32 days", "")
		c.wantOvertaken("behind", "the removal of tombstones stopped waiting for sink out after 30 days")
		c.wantOvertaken("done")
		c.wantOvertaken("stated")
		if waits := c.waits(); waits != "" {
			t.Errorf("after 32 days, the conditions are %q", waits)
		}
	})
}

func (c *agingCluster) wantOffset(when, group string, want bool) {
	c.T.Helper()
	client := c.Client(kgo.SeedBrokers(c.Running().BrokerAddr()))
	fetched, err := groupoffset.Fetch(c.Context(), kadm.NewClient(client), group)
	if errors.Is(err, kerr.GroupIDNotFound) {
		err = nil
	}
	c.check(err)
	if _, has := fetched.Lookup("t", 0); has != want {
		c.T.Errorf("%s, group %s has an offset: %v, want %v", when, group, has, want)
	}
}

func TestOffsetsStayWhileTheirConnectorViewOrApplicationExists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startAging(t, 3, nil)
		c.createFilled("t", nil)
		c.storeSink("out", `"topics":"t"`)
		c.storeSink("custom", `"topics":"t","consumer.override.group.id":"own"`)
		c.CreateTopic("shop-counts-changelog", 2, memcluster.Props{"cleanup.policy": "compact"})
		c.CreateTopic("plain-events", 1, nil)
		kept := []string{"connect-out", "own", c.storeQuery(catalog.View, "v", "t"), "shop"}
		expiring := []string{"plain", "connect-custom"}
		for _, group := range append(kept, expiring...) {
			c.commit(group, "t", 1)
		}
		c.pass(100 * day)
		for _, group := range kept {
			c.wantOffset("after 100 days", group, true)
		}
		for _, group := range expiring {
			c.wantOffset("after 100 days", group, false)
		}

		c.write(defaultConfigTopic, "connector-out", "connector-custom")
		c.write(catalog.Topic, "v/x")
		_, err := c.Admin().DeleteTopic(c.Context(), "shop-counts-changelog")
		c.check(err)
		c.pass(0)
		for _, group := range kept {
			c.wantOffset("after the deletion", group, false)
		}
	})
}

// hasRecordAt reports whether a node's replica has a record at an offset.
func hasRecordAt(t *testing.T, n *memcluster.Node, topic string, offset model.Offset) bool {
	t.Helper()
	hosted, _ := n.Image().Topic(topic)
	p := n.Broker().TopicByID(hosted.ID).Partition(0)
	read, batches := p.ReadBatches(storage.BatchRead{
		From: offset, Through: offset, Limit: p.High(), MaxBytes: 1 << 10, MinOne: true,
	})
	if read.Err != nil {
		t.Fatal(read.Err)
	}
	defer read.Chunk.Close()
	return len(batches) > 0 && batches[0].First <= offset && !batches[0].Empty
}
