package standbysim

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
)

const (
	standbyName = "dr"
	group       = "transformer"

	// The topics. Transactions write to accounts and output, and the group reads input.
	events   = "events"
	table    = "table"
	accounts = "accounts"
	input    = "input"
	output   = "output"

	// recoveryTime is how long anything may take after the last fault. A stop can need 30 seconds to be confirmed.
	recoveryTime   = 90 * time.Second
	shortRetention = 8 * time.Second
	localLatency   = 200 * time.Microsecond
)

type partition = model.TopicPartition

func topicNames() []string { return []string{accounts, events, input, output, table} }

// A world is the run of one seed. One goroutine takes the steps, and others use only its report, ledger and network.
type world struct {
	*report
	*ledger
	rng  *rand.Rand
	pair *standbytest.Pair
	// source is the cluster that the applications use, and standby is the other one.
	source, standby *site
	kinds           map[string]topicKind
	inputID         model.UUID // the same in both clusters
	replicas        int
	load            *load // nil while no application runs
	// inStep is set while the operator takes a step.
	inStep bool
	// leftOut has, for the topics that the plan of a failover has named as left out, the time of the last such failover.
	leftOut map[string]time.Time
	// overrides has the standby's own topic configs.
	overrides          map[string]string
	onlyCleanElections bool

	distance time.Duration
	slowHost atomic.Pointer[slowHost]
	cutSince atomic.Pointer[time.Time] // nil unless the link between the clusters is cut

	ctx        context.Context // ends with the run
	cancel     context.CancelFunc
	background sync.WaitGroup
}

type site struct {
	*standbytest.Site
	name  string
	other *site
	// disturbances is odd during a fault in this cluster, and until it has recovered.
	disturbances atomic.Int64
}

// A slowHost is a broker whose data takes longer to and from the other cluster.
type slowHost struct {
	name  string
	delay time.Duration
}

type topicKind struct {
	compacted, tiered bool
	// forgetful is for a compacted topic that keeps tombstones and markers only for a moment.
	forgetful bool
	expires   bool
}

func (k topicKind) configs() memcluster.Props {
	configs := memcluster.Props{}
	if k.compacted {
		configs["cleanup.policy"] = "compact"
		configs["min.cleanable.dirty.ratio"] = "0.01"
	}
	if k.forgetful {
		configs["delete.retention.ms"] = fmt.Sprint(shortRetention.Milliseconds())
	}
	if k.expires {
		configs["retention.ms"] = fmt.Sprint(shortRetention.Milliseconds())
	}
	if k.tiered {
		maps.Copy(configs, tiering())
	}
	return configs
}

func tiering() memcluster.Props {
	return memcluster.Props{"remote.storage.enable": "true", "local.retention.ms": "1000"}
}

func newWorld(r *report) *world {
	w := &world{report: r, ledger: newLedger(r), rng: rand.New(rand.NewPCG(r.seed, 0))}
	w.ctx, w.cancel = context.WithCancel(context.Background())
	w.leftOut = map[string]time.Time{}
	nodes := pick(w, 1, 3)
	w.replicas = min(nodes, pick(w, 2, 2, 3))
	w.distance = pick(w, time.Millisecond, 25*time.Millisecond)
	w.kinds = map[string]topicKind{
		events:   {tiered: w.oneIn(2), expires: w.oneIn(3)},
		table:    {compacted: true, forgetful: w.oneIn(3)},
		accounts: pick(w, topicKind{}, topicKind{tiered: true}, topicKind{compacted: true}),
		output:   {tiered: w.oneIn(4)},
	}
	w.pair = standbytest.New(r.t, nodes, w.properties(nodes))
	w.source = &site{Site: w.pair.A, name: "a"}
	w.standby = &site{Site: w.pair.B, name: "b", other: w.source}
	w.source.other = w.standby
	for i, s := range w.sites() {
		s.Seed = 2*r.seed + uint64(i)
		s.Log = r.handler(s.name)
	}
	w.pair.A.Net.SetDelay(w.delay)
	w.note("seed %d: %d nodes, %d replicas, %v apart, %+v", r.seed, nodes, w.replicas, w.distance, w.kinds)
	return w
}

func (w *world) properties(nodes int) memcluster.Props {
	return memcluster.Props{
		"default.replication.factor":               fmt.Sprint(w.replicas),
		"min.insync.replicas":                      fmt.Sprint(max(1, w.replicas-1)),
		"offsets.topic.replication.factor":         fmt.Sprint(nodes),
		"offsets.topic.num.partitions":             "1",
		"transaction.state.log.replication.factor": fmt.Sprint(nodes),
		"transaction.state.log.num.partitions":     "1",

		"broker.session.timeout.ms":        "3000",
		"broker.heartbeat.interval.ms":     "1000",
		"replica.lag.time.max.ms":          "4000",
		"group.initial.rebalance.delay.ms": "0",
		"group.min.session.timeout.ms":     "1000",

		"transaction.abort.timed.out.transaction.cleanup.interval.ms": "2000",

		"log.roll.ms":                         pick(w, "2000", "6000"),
		"log.cleaner.backoff.ms":              "2000",
		"log.retention.check.interval.ms":     "2000",
		"log.initial.task.delay.ms":           "0",
		"ottla.log.journal.bytes":             "65536",
		"ottla.log.dir.reserve.bytes":         "65536",
		"ottla.tier.url":                      "s3://bucket",
		"remote.log.storage.system.enable":    "true",
		"remote.log.manager.task.interval.ms": "2000",
	}
}

func (w *world) sites() []*site { return []*site{w.source, w.standby} }

// delay gives each request of a client some latency, so that a client that does not pause lets time pass.
func (w *world) delay(from, to string) time.Duration {
	switch {
	case from == memcluster.ClientHost:
		return localLatency
	case to == memcluster.ClientHost || from[0] == to[0]:
		return 0
	}
	if slow := w.slowHost.Load(); slow != nil && (slow.name == from || slow.name == to) {
		return slow.delay
	}
	return w.distance
}

// start starts both clusters, and creates the topics in the source.
func (w *world) start() {
	w.pair.Start()
	for _, name := range topicNames() {
		count := int32(1 + w.rng.IntN(2))
		if name == accounts {
			count++
		}
		w.source.CreateTopic(name, count, w.kinds[name].configs())
	}
	created, _ := w.source.Running().Image().Topic(input)
	w.inputID = created.ID
	// The source's first producer has the ID that the standby's first one will have.
	client := w.source.client()
	defer client.Close()
	w.probe(w.source, client)
}

func (w *world) close() {
	w.stopLoad(abruptly)
	w.cancel()
	w.background.Wait()
	for _, s := range w.sites() {
		for _, n := range s.running() {
			n.Kill()
		}
	}
	bubble.Elapse(time.Minute) // for what the closed clients have left running
}

func (s *site) running() []*memcluster.Node {
	return slices.DeleteFunc(slices.Clone(s.Nodes), func(n *memcluster.Node) bool { return n.Node == nil })
}

func (s *site) servers() string { return s.Standby("", s.Site).Client["bootstrap.servers"] }

func (s *site) options(more ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{
		kgo.SeedBrokers(strings.Split(s.servers(), ",")...),
		kgo.Dialer(s.Net.Dialer(memcluster.ClientHost)),
		kgo.MetadataMinAge(200 * time.Millisecond),
		kgo.RetryTimeout(3 * time.Second),
		kgo.DisableClientMetrics(),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0),
		kgo.StopProducerOnDataLossDetected(),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
	}, more...)
}

// client returns a client that the caller closes.
func (s *site) client(more ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(s.options(more...)...)
	if err != nil {
		panic(err)
	}
	return client
}

// partitions returns those of a topic, or of all, as far as any running node knows them.
func (s *site) partitions(topics ...string) (all []partition) {
	if len(topics) == 0 {
		topics = topicNames()
	}
	for _, name := range topics {
		for _, n := range s.running() {
			t, found := n.Image().Topic(name)
			if !found {
				continue
			}
			for index := range t.Partitions() {
				if p := (partition{Topic: name, Partition: index}); !slices.Contains(all, p) {
					all = append(all, p)
				}
			}
		}
	}
	return all
}

// administer deletes records of the source, or adds a partition.
func (w *world) administer() {
	admin := kadm.NewClient(w.source.client())
	defer admin.Close()
	if w.oneIn(2) {
		topic := pick(w, events, accounts, input, output)
		_, err := admin.CreatePartitions(w.ctx, 1, topic)
		w.note("%s gets another partition: %v", topic, err)
		if w.load != nil {
			w.load.partitions.Store(new(w.source.partitions()))
		}
		return
	}
	p := pick(w, w.source.partitions(events)...)
	var offsets kadm.Offsets
	offsets.AddOffset(p.Topic, p.Partition, w.deleteBelow(p, pick(w, 0, 2*time.Second)), -1)
	_, err := admin.DeleteRecords(w.ctx, offsets)
	w.note("records are deleted below %v: %v", offsets, err)
}

// await repeats an attempt until it succeeds, and ends the run if that takes too long.
func (w *world) await(what string, attempt func() error) {
	for deadline := time.Now().Add(recoveryTime); ; bubble.Elapse(500 * time.Millisecond) {
		err := attempt()
		w.endIfFailed()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			w.fatal("%s: %v", what, err)
		}
	}
}

func (w *world) oneIn(n int) bool { return w.rng.IntN(n) == 0 }

func (w *world) upTo(limit time.Duration) time.Duration {
	return time.Duration(w.rng.Int64N(int64(limit)))
}

// stream returns a generator for another goroutine.
func (w *world) stream() *rand.Rand { return rand.New(rand.NewPCG(w.rng.Uint64(), 0)) }

func pick[T any](w *world, choices ...T) T { return pickWith(w.rng, choices...) }

func pickWith[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }
