package pipeline_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/streams"
)

const (
	joinPartitions = 6
	joinWindow     = 500 // milliseconds, in both directions
	joinDisorder   = 300
	// joinInstanceEnv makes the test binary an instance. It has the brokers, the state directory and "true" for a bounded run.
	joinInstanceEnv = "OTTLA_JOIN_INSTANCE"
)

// runJoinInstance joins clicks, which have to be repartitioned by user, with the views of the user.
func runJoinInstance(t *testing.T, brokers, dir string, toEnd bool) {
	topic := func(name string) streams.Topic[string, string] {
		return streams.NewTopic(name, streams.String, streams.String)
	}
	b := streams.NewBuilder()
	clicks := streams.Map(streams.From(b, topic("clicks")), func(id, user string) (string, string) { return user, id })
	window := streams.Within(joinWindow*time.Millisecond, joinDisorder*time.Millisecond)
	streams.LeftJoin(clicks, streams.From(b, topic("views")), "pairs", window, func(click string, view *string) string {
		if view == nil {
			return click
		}
		return click + "+" + *view
	}).To(topic("pairs"))
	err := streams.Run(context.Background(), b, streams.Config{
		ID: "join", Client: []kgo.Opt{kgo.SeedBrokers(strings.Split(brokers, ",")...)}, StateDir: dir,
		Workers: 2, Standbys: 1, SessionTimeout: 3 * time.Second, Watermarks: true, ToEnd: toEnd,
	})
	if err != nil {
		t.Fatal(err)
	}
}

type joinEvent struct {
	id   string
	time int64
}

// joinBed has three brokers and three instances, each in a process of its own.
type joinBed struct {
	t          *testing.T
	dirs       []string // the state directories of the instances
	brokers    process.Cluster
	instances  [3]*process.Process
	client     *kgo.Client
	rng        *rand.Rand
	epoch, now int64
	events     map[string]map[string][]joinEvent // by topic and user
}

func TestWindowedJoinThroughFaults(t *testing.T) {
	if args := strings.Split(os.Getenv(joinInstanceEnv), "\n"); len(args) == 3 {
		runJoinInstance(t, args[0], args[1], args[2] == "true")
		return
	}
	b := startJoinBed(t)
	killBroker := func(i int) func() func() {
		return func() func() {
			b.brokers[i].Kill()
			return func() {
				testbed.StartNodes(t, b.brokers[i])
				b.awaitInSync()
			}
		}
	}
	killInstance := func(i int, loseDisk bool) func() func() {
		return func() func() {
			b.instances[i].Kill()
			if loseDisk {
				b.dirs[i] = t.TempDir()
			}
			return func() { b.startInstance(i, false) }
		}
	}
	for _, phase := range []struct {
		fault  string
		inject func() (restart func())
	}{
		{"an instance", killInstance(0, false)},
		{"a broker", killBroker(0)},
		{"an instance with its disk", killInstance(1, true)},
		{"a broker", killBroker(1)},
		{"an instance and a broker", func() func() {
			instance := killInstance(2, false)()
			broker := killBroker(2)()
			return func() {
				instance()
				broker()
			}
		}},
	} {
		b.awaitInstances()
		b.feed()
		b.write(5000) // so that the fault strikes with records in flight
		restart := phase.inject()
		t.Logf("kill -9 of %s after %d input records", phase.fault, b.now)
		b.feed() // the others go on
		restart()
	}
	b.awaitInstances()
	b.feed()
	b.write(5000)
	for _, p := range b.instances {
		p.Kill()
	}
	b.finish()
	b.compare()
}

func startJoinBed(t *testing.T) *joinBed {
	testbed.Require(t)
	exe := testbed.CoreOttla(t)
	// The times are recent, because changelogs of windows have a retention.
	b := &joinBed{
		t:      t,
		epoch:  time.Now().Add(-time.Hour).UnixMilli(),
		rng:    rand.New(rand.NewPCG(1, 2)),
		events: map[string]map[string][]joinEvent{"clicks": {}, "views": {}},
	}
	b.brokers = testbed.NewCluster(t, 3)
	err := b.brokers.Configure(
		"default.replication.factor=3",
		"min.insync.replicas=2",
		"offsets.topic.replication.factor=3",
		"offsets.topic.num.partitions=3",
		"transaction.state.log.replication.factor=3",
		"transaction.state.log.num.partitions=6",
		"group.min.session.timeout.ms=1000",
		"broker.session.timeout.ms=4000",
		"broker.heartbeat.interval.ms=500",
	)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range b.brokers {
		n.Command = []string{exe, "serve", n.Properties, "--set", "ottla.http.listener=" + testbed.FreeAddr(t)}
		b.dirs = append(b.dirs, t.TempDir())
	}
	testbed.StartNodes(t, b.brokers...)
	b.client = b.connect(kgo.MetadataMinAge(100 * time.Millisecond))
	wait.Within(t, testbed.Timeout, "the topics", func() error {
		created, err := kadm.NewClient(b.client).
			CreateTopics(t.Context(), joinPartitions, 3, nil, "clicks", "views", "pairs")
		return errors.Join(err, created.Error())
	})
	for i := range 3 {
		b.startInstance(i, false)
	}
	return b
}

func (b *joinBed) connect(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(b.brokers.Addrs()...))...)
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(cl.Close)
	return cl
}

func (b *joinBed) startInstance(i int, toEnd bool) {
	cmd := exec.Command(os.Args[0], "-test.run=^TestWindowedJoinThroughFaults$")
	cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%s\n%s\n%t", joinInstanceEnv, strings.Join(b.brokers.Addrs(), ","),
		b.dirs[i], toEnd))
	b.instances[i] = testbed.Start(b.t, cmd)
}

// awaitInstances waits until each instance runs a task. It fails if one has exited.
func (b *joinBed) awaitInstances() {
	for _, p := range b.instances {
		p.Await(b.t, "a running task", func() error {
			if !strings.Contains(p.Output(), "task is running") {
				return errors.New("there is none")
			}
			return nil
		})
	}
}

func (b *joinBed) awaitInSync() {
	wait.Within(b.t, testbed.Timeout, "three replicas in sync", func() error {
		topics, err := kadm.NewClient(b.client).ListTopicsWithInternal(b.t.Context())
		topics.EachPartition(func(p kadm.PartitionDetail) {
			if len(p.ISR) < 3 {
				err = fmt.Errorf("%s-%d has %v", p.Topic, p.Partition, p.ISR)
			}
		})
		return err
	})
}

// write produces n records, one for each millisecond and slightly out of order.
func (b *joinBed) write(n int) {
	var records []*kgo.Record
	for range n {
		b.now++
		e := joinEvent{strconv.FormatInt(b.now, 10), b.epoch + b.now - b.rng.Int64N(joinDisorder)}
		user := "u" + strconv.Itoa(b.rng.IntN(400))
		r := &kgo.Record{Topic: "clicks", Key: []byte(e.id), Value: []byte(user), Timestamp: time.UnixMilli(e.time)}
		if b.rng.IntN(2) == 0 {
			r.Topic = "views"
			r.Key, r.Value = r.Value, r.Key
		}
		b.events[r.Topic][user] = append(b.events[r.Topic][user], e)
		records = append(records, r)
	}
	if err := b.client.ProduceSync(b.t.Context(), records...).FirstErr(); err != nil {
		b.t.Fatal(err)
	}
}

// feed writes input until all tasks have committed some of it.
func (b *joinBed) feed() {
	var before kadm.OffsetResponses
	wait.Within(b.t, testbed.Timeout, "progress of all tasks", func() error {
		b.write(500)
		now, err := kadm.NewClient(b.client).FetchOffsets(b.t.Context(), "join")
		if err = errors.Join(err, now.Error()); err != nil || len(now.Partitions()) < 3 {
			return errors.Join(err, errors.New("no offsets"))
		}
		if before == nil {
			before = now
		}
		for topic := range now {
			for p := range int32(joinPartitions) {
				if now[topic][p].At <= before[topic][p].At {
					err = fmt.Errorf("%s-%d is still at offset %d", topic, p, now[topic][p].At)
				}
			}
		}
		return err
	})
}

// finish restarts the instances after a crash, with a run that closes all windows and ends by itself.
func (b *joinBed) finish() {
	for i := range b.instances {
		b.startInstance(i, true)
	}
	var restored, logged int64
	for _, p := range b.instances {
		wait.Within(b.t, testbed.Timeout, "the end of the run", func() error {
			if out := p.Output(); strings.Contains(out, "--- FAIL") || strings.Contains(out, "panic") {
				b.t.Fatal("the instance has failed")
			} else if !strings.Contains(out, "PASS\n") {
				return errors.New("it is running")
			}
			return nil
		})
		for _, m := range regexp.MustCompile(`offsets_restored=(\d+)`).FindAllStringSubmatch(p.Output(), -1) {
			n, _ := strconv.ParseInt(m[1], 10, 64)
			restored += n
		}
	}
	ends, err := kadm.NewClient(b.client).ListEndOffsets(b.t.Context())
	ends.Each(func(o kadm.ListedOffset) {
		if strings.HasSuffix(o.Topic, "-changelog") {
			logged += o.Offset
		}
	})
	b.t.Logf("after kill -9 of all instances, %d of %d changelog offsets were restored", restored, logged)
	if err != nil || restored > logged/2 {
		b.t.Errorf("the crash has wiped local state, or the offsets are unknown: %v", err)
	}
}

// batchJoin returns the results as key, value and time.
func (b *joinBed) batchJoin() (results map[string]bool, unmatched int) {
	results = map[string]bool{}
	for user, clicks := range b.events["clicks"] {
		views := b.events["views"][user]
		for _, click := range clicks {
			n := len(results)
			for _, view := range views {
				if view.time >= click.time-joinWindow && view.time <= click.time+joinWindow {
					results[fmt.Sprint(user, " ", click.id, "+", view.id, " ", max(click.time, view.time))] = true
				}
			}
			if len(results) == n {
				results[fmt.Sprint(user, " ", click.id, " ", click.time)] = true
				unmatched++
			}
		}
	}
	return results, unmatched
}

// compare reads the output up to a last record that it writes to each partition.
func (b *joinBed) compare() {
	cl := b.connect(
		kgo.ConsumeTopics("pairs"),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
	)
	ctx, cancel := context.WithTimeout(b.t.Context(), testbed.Timeout)
	defer cancel()
	for p := range int32(joinPartitions) {
		if err := cl.ProduceSync(ctx, &kgo.Record{Topic: "pairs", Partition: p}).FirstErr(); err != nil {
			b.t.Fatal(err)
		}
	}
	missing, unmatched := b.batchJoin()
	total := len(missing)
	for ends := 0; ends < joinPartitions; {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			b.t.Fatal(err)
		}
		for r := range fetches.RecordsAll() {
			result := fmt.Sprintf("%s %s %d", r.Key, r.Value, r.Timestamp.UnixMilli())
			if r.Key == nil {
				ends++
			} else if !missing[result] {
				b.t.Fatalf("the result %q is wrong or repeated", result)
			}
			delete(missing, result)
		}
	}
	for result := range missing {
		b.t.Fatalf("%d of %d results are missing, such as %q", len(missing), total, result)
	}
	b.t.Logf("%d input records gave the %d results of a batch join, %d of them without a partner",
		b.now, total, unmatched)
}
