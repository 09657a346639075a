package compat_test

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// An application is one way to consume. Its group and its topic have its name, which starts with its library.
type application struct {
	name       string
	partitions int32 // the default is 1
	topic      []string
	traffic    topicTraffic
	// properties configure a consumer of Java or librdkafka. These are for the application around it:
	//
	//	app.work.ms       the time that a record takes
	//	app.freeze.after  the number of records after which it hangs
	//	app.commit        auto; batch or transaction (Java); record, or last for the offset without +1 (librdkafka)
	//	app.assign        it assigns partition 0 to itself, and does not join the group (Java)
	//	app.pause         it pauses partition 0 (Java)
	properties string
	franz      *franzApplication
	// shows is part of the explanation in at least one sample, which proves that the case has arisen.
	shows string
}

// topicTraffic is what producers write to an application's topic.
type topicTraffic struct {
	backlog int           // the records in each partition at the start
	every   time.Duration // the time between later records; 0 means none
	age     time.Duration // of a record's timestamp when it is written
	// transactions has a letter for each transaction of one record: c commits, a aborts, and o stays open.
	transactions string
}

func healthyApplications() []application {
	const committed = "isolation.level=read_committed "
	steady := topicTraffic{every: 250 * time.Millisecond}
	backlog := topicTraffic{backlog: 1800}
	return []application{
		{name: "java-auto-commit", partitions: 3, traffic: steady},
		{name: "java-kip-848", partitions: 3, traffic: steady, properties: "group.protocol=consumer"},
		{
			name: "java-replay", partitions: 4, traffic: backlog,
			properties: "app.work.ms=50 max.poll.records=50", shows: "advancing other partitions",
		},
		{name: "java-long-batches", partitions: 3, traffic: backlog, properties: "app.work.ms=60 app.commit=batch"},
		{name: "java-transactional", partitions: 2, traffic: steady, properties: committed + "app.commit=transaction"},
		{name: "java-paused", partitions: 3, traffic: steady, properties: "app.pause=true", shows: "has paused"},
		{name: "java-assigned", traffic: steady, properties: "app.assign=true", shows: "assign partitions themselves"},

		{name: "librdkafka-auto-commit", partitions: 3, traffic: steady},
		{
			name: "librdkafka-replay", partitions: 4, traffic: backlog,
			properties: "app.work.ms=50", shows: "advancing other partitions",
		},
		{name: "librdkafka-quiet", traffic: topicTraffic{backlog: 1, every: 37 * time.Second}},
		{name: "librdkafka-old-timestamps", traffic: topicTraffic{every: 2 * time.Second, age: 24 * time.Hour}},
		{
			name: "librdkafka-after-aborts", traffic: topicTraffic{transactions: "ccacccaa"},
			properties: committed + "app.commit=record", shows: "aborted records",
		},
		{
			name: "librdkafka-without-plus-one", traffic: topicTraffic{backlog: 10, every: 70 * time.Second},
			properties: "app.commit=last", shows: "the offset of its last record",
		},

		{name: "franz-rare-commits", partitions: 3, traffic: steady, franz: &franzApplication{pause: 30 * time.Second}},
		{
			name: "franz-open-transaction", traffic: topicTraffic{transactions: "ccccao"},
			franz: &franzApplication{}, shows: "by an open transaction",
		},
		{
			name: "franz-compacted", topic: []string{"cleanup.policy=compact", "segment.ms=2000"}, traffic: steady,
			franz: &franzApplication{pause: 12 * time.Second},
		},
	}
}

func frozenApplications() []application {
	steady := topicTraffic{every: 250 * time.Millisecond}
	return []application{
		{name: "java-frozen", partitions: 3, traffic: steady, properties: "app.freeze.after=200"},
		{
			name: "librdkafka-frozen-in-a-replay", partitions: 4, traffic: topicTraffic{backlog: 1800},
			properties: "app.work.ms=50 app.freeze.after=800",
		},
		{name: "franz-frozen", traffic: steady, franz: &franzApplication{pause: time.Second, freezeAfter: 200}},
	}
}

// blame matches the verdicts that are false for every healthy application, also the tentative ones.
var blame = regexp.MustCompile(`stalled|frozen|stuck|too slow|not consuming|has no members and|may not be reading`)

// All applications run at once. Sampling starts within their first long batches, when little is known about them.
func TestHealthyConsumersGetNoFalseVerdict(t *testing.T) {
	fullOnly(t)
	const samples = 20
	const period = 7 * time.Second // not a multiple of a commit interval
	exe := testbed.CoreOttla(t)
	b := newBroker(t, "log.cleaner.backoff.ms=2000")
	healthy := healthyApplications()
	programs := startApplications(t, b, append(frozenApplications(), healthy...))

	sample := func(args ...string) (outputs []string) {
		tick := time.NewTicker(period)
		defer tick.Stop()
		for range samples {
			out, err := try(exe, append(args, "-b", b.Addr)...)
			if err != nil {
				t.Error(err)
			}
			outputs = append(outputs, out)
			<-tick.C
		}
		return outputs
	}
	doctor := []string{"doctor", t.TempDir()}
	explanations := make([][]string, len(healthy))
	var wg sync.WaitGroup
	for i, app := range healthy {
		wg.Go(func() { explanations[i] = sample("group", "explain", app.name) })
	}
	reports := sample(doctor...)
	wg.Wait()

	for i, app := range healthy {
		app.checkHealthy(t, explanations[i], reports)
	}
	for _, app := range frozenApplications() {
		if out := output(t, exe, "group", "explain", app.name, "-b", b.Addr); !strings.Contains(out, "It is stalled") {
			t.Errorf("group explain does not find %s: %s", app.name, out)
		}
		if last := reports[samples-1]; !strings.Contains(last, "group "+app.name+" is stalled") {
			t.Errorf("doctor does not find %s: %s", app.name, last)
		}
	}
	for _, p := range programs {
		if !p.Running() {
			t.Errorf("%s has ended: %s", p.Name(), p.Tail())
		}
	}
}

func (app application) checkHealthy(t *testing.T, explanations, reports []string) {
	countFalse := func(outputs []string) (n int) {
		for i, out := range outputs {
			if blame.MatchString(out) {
				t.Errorf("%s, output %d: %s", app.name, i, out)
				n++
			}
		}
		return n
	}
	warnings := regexp.MustCompile("group "+app.name+" .*").FindAllString(strings.Join(reports, ""), -1)
	t.Logf("%s: false verdicts in %d samples: %d of group explain, %d of doctor, which warned %d times",
		app.name, len(reports), countFalse(explanations), countFalse(warnings), len(warnings))
	last := explanations[len(explanations)-1]
	if !strings.Contains(strings.Join(explanations, ""), app.shows) {
		t.Errorf("%s: no explanation has %q; the last is: %s", app.name, app.shows, last)
	}
}

// startApplications starts the producers and consumers, and waits until the cluster has seen each consumer.
func startApplications(t *testing.T, b *broker, all []application) (programs []*process.Process) {
	commands := map[string][]string{
		"java":       newestJava().class(t, "Applications").process(t),
		"librdkafka": pythonScript("applications.py", "confluent").command(t),
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	start := func(name string, work func(context.Context, *kgo.Client) error, opts ...kgo.Opt) {
		cl := newClient(t, b.Addr, opts...)
		running.Go(func() {
			defer cl.Close()
			if err := work(t.Context(), cl); err != nil && t.Context().Err() == nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
	for _, app := range all {
		b.createTopic(t, app.name, max(1, app.partitions), app.topic...)
		producer := []kgo.Opt{kgo.DefaultProduceTopic(app.name), kgo.RecordPartitioner(kgo.ManualPartitioner())}
		if app.traffic.transactions != "" {
			producer = append(producer, kgo.TransactionalID(app.name), kgo.TransactionTimeout(10*time.Minute))
		}
		start(app.name, app.produce, producer...)
		if app.franz != nil {
			start(app.name, app.franz.consume, kgo.ConsumerGroup(app.name), kgo.ConsumeTopics(app.name),
				kgo.DisableAutoCommit(), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
			continue
		}
		library, _, _ := strings.Cut(app.name, "-")
		commands[library] = append(commands[library], fmt.Sprintf(
			"bootstrap.servers=%s group.id=%s auto.offset.reset=earliest %s", b.Addr, app.name, app.properties))
	}
	for _, command := range commands {
		programs = append(programs, launch(t, command[0], command[1:]...))
	}
	awaitApplications(t, b, all)
	return programs
}

// awaitApplications waits until each group has members or, as the only sign of a consumer that never joins, has had
// three different offsets.
func awaitApplications(t *testing.T, b *broker, all []application) {
	adm := kadm.NewClient(newClient(t, b.Addr))
	defer adm.Close()
	for _, app := range all {
		offsets := make(map[int64]bool)
		wait.Within(t, testbed.Timeout, "the consumer of "+app.name, func() error {
			committed, _ := adm.FetchOffsets(t.Context(), app.name)
			if o, ok := committed.Lookup(app.name, 0); ok {
				offsets[o.At] = true
			}
			groups, err := adm.ListGroups(t.Context())
			if state := groups[app.name].State; err == nil && state != "Stable" && len(offsets) < 3 {
				return fmt.Errorf("the group's state is %q", state)
			}
			return err
		})
	}
}

// produce writes the application's traffic to its partitions in turn.
func (app application) produce(ctx context.Context, cl *kgo.Client) error {
	partitions := max(1, app.partitions)
	var written int32
	write := func(count int) error {
		records := make([]*kgo.Record, count)
		for i := range records {
			records[i] = kgo.KeyStringRecord("key", "value")
			records[i].Partition = written % partitions
			records[i].Timestamp = time.Now().Add(-app.traffic.age)
			written++
		}
		return cl.ProduceSync(ctx, records...).FirstErr()
	}
	for _, outcome := range app.traffic.transactions {
		if err := cl.BeginTransaction(); err != nil {
			return err
		}
		if err := write(1); err != nil || outcome == 'o' {
			return err
		}
		if err := cl.EndTransaction(ctx, outcome == 'c'); err != nil {
			return err
		}
	}
	err := write(app.traffic.backlog * int(partitions))
	for err == nil && app.traffic.every > 0 && retry.Sleep(ctx, app.traffic.every) == nil {
		err = write(1)
	}
	return err
}

// A franzApplication reads all records that have arrived, commits the offsets after them, and pauses.
type franzApplication struct {
	pause       time.Duration
	freezeAfter int // records; 0 means never
}

func (f *franzApplication) consume(ctx context.Context, cl *kgo.Client) error {
	for read := 0; f.freezeAfter == 0 || read < f.freezeAfter; {
		// The first poll returns only what the client had fetched before the pause.
		records := cl.PollFetches(ctx).Records()
		rest, cancel := context.WithTimeout(ctx, time.Second)
		records = append(records, cl.PollFetches(rest).Records()...)
		cancel()
		read += len(records)
		if err := cl.CommitRecords(ctx, records...); err != nil {
			return err
		}
		if retry.Sleep(ctx, f.pause) != nil || ctx.Err() != nil {
			break
		}
	}
	<-ctx.Done()
	return nil
}
