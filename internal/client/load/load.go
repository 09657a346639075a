// Package load generates load on a Kafka cluster and measures throughput, latency and resource use.
// It uses only the Kafka protocol, so it works with any broker. `ottla bench` and the programs in
// bench use it.
//
// The generator is designed to use little CPU. Batches are encoded once and sent repeatedly over
// raw connections, so the broker dominates the result even when both share a machine. At a fixed
// rate, each request has a scheduled send time, and its latency is measured from that time rather
// than from when the connection became free. This avoids coordinated omission: a broker that stalls
// for a second delays every request scheduled in that second, and the percentiles show it.
//
//	pacer ─▶ worker: writer ─▶ connection ─▶ broker
//	                   │ in flight             │
//	         worker: reader ◀── connection ◀───┘
//	                   └─▶ recorder: histogram, time series
//
// A worker is one connection with two goroutines and a job, which builds the requests and parses
// the responses (producer.go, consumer.go). To measure with a real client library, franz-go
// replaces the workers (franzgo.go). Runs share no state.
//
// To run the main tests of this package:
//
//	go test ./internal/client/load ./internal/cli
package load

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/batch"
)

// Kind is the type of a workload.
type Kind string

// The workload types.
const (
	Produce Kind = "produce" // produces, and measures latency until the acknowledgement
	Consume Kind = "consume" // consumes the existing records repeatedly
	Latency Kind = "latency" // produces and consumes, and measures end-to-end latency
)

// Load describes one run of the generator. It is included in the JSON form of a Result.
type Load struct {
	Kind  Kind   `json:"kind"`
	Topic string `json:"topic"`
	// Client is "raw", which sends pre-encoded batches, or "franz-go", which uses that client
	// library.
	Client string `json:"client"`

	Record      int    `json:"record_bytes"` // size of each record's value
	Batch       int    `json:"batch_bytes"`  // maximum uncompressed batch size; a batch has at least one record
	Compression string `json:"compression"`
	Acks        int16  `json:"acks"` // -1 for all in-sync replicas, 1 for the leader, 0 for none
	Fetch       int32  `json:"fetch_bytes"`
	// Rate is the total number of records per second over all connections; 0 means no limit.
	Rate float64 `json:"rate"`

	// Transaction is the number of records per transaction, or 0 for no transactions. Latency is
	// then measured until the commit. Transactions require the franz-go client and acks=all.
	Transaction int `json:"transaction_records,omitempty"`

	Connections int `json:"connections"` // producer connections; consumer connections for Consume
	Consumers   int `json:"consumers"`   // for Latency: number of consumers, each of which reads all partitions
	Depth       int `json:"depth"`       // maximum in-flight requests per producer connection

	Warm time.Duration `json:"-"` // warm-up before the measurement
	Time time.Duration `json:"-"` // duration of the measurement
}

// The values of Load.Client.
const (
	Raw  = "raw"
	Real = "franz-go"
)

// Defaults returns a workload of the given kind with default settings.
func Defaults(kind Kind) Load {
	return Load{
		Kind: kind, Client: Raw, Record: 1000, Batch: 64 << 10, Compression: "none", Acks: -1, Fetch: 1 << 20,
		Connections: 1, Consumers: 1, Depth: 5, Warm: 3 * time.Second, Time: 10 * time.Second,
	}
}

// grace is how long a run waits for outstanding responses after the measurement ends.
const grace = 10 * time.Second

// check validates the settings.
func (l *Load) check() error {
	if _, err := batch.ParseCodec(l.Compression); err != nil {
		return err
	}
	for name, n := range map[string]int{
		"record size": l.Record, "connections": l.Connections, "consumers": l.Consumers, "depth": l.Depth,
		"fetch size": int(l.Fetch),
	} {
		if n < 1 {
			return fmt.Errorf("invalid %s %d: must be at least 1", name, n)
		}
	}
	switch {
	case l.Time <= 0 || l.Warm < 0:
		return fmt.Errorf(
			"invalid duration %v or warm-up %v: the duration must be positive and the warm-up must not be negative",
			l.Time, l.Warm)
	case l.Rate < 0:
		return fmt.Errorf("invalid rate %g: specify records per second, or 0 for no limit", l.Rate)
	case l.Acks < -1 || l.Acks > 1:
		return fmt.Errorf("invalid acks %d: use -1 (all), 1 (leader) or 0 (none)", l.Acks)
	case l.Kind == Latency && l.Rate == 0:
		return errors.New("end-to-end latency must be measured at a fixed rate: without one it reflects only queueing; set a rate above 0")
	case l.Client != Raw && l.Client != Real:
		return fmt.Errorf("unknown client %q: use %s or %s", l.Client, Raw, Real)
	case l.Transaction < 0:
		return fmt.Errorf("invalid transaction size %d: specify at least 1 record, or 0 for no transactions",
			l.Transaction)
	case l.Transaction > 0 && (l.Kind != Produce || l.Client != Real || !l.idempotent()):
		return fmt.Errorf("transactions require the %s client, acks=all and a depth of at most 5", Real)
	}
	return nil
}

// idempotent reports whether the settings allow franz-go to use an idempotent producer.
func (l *Load) idempotent() bool { return l.Acks == -1 && l.Depth <= 5 }

// records returns the number of records per batch.
func (l *Load) records() int {
	const overhead = 12 // approximate encoding overhead of a record without a key
	return max(1, (l.Batch-batch.HeaderSize)/(l.Record+overhead))
}

// Cluster holds the settings for connecting to a cluster.
type Cluster struct {
	// Options are the franz-go client options: seed brokers, dialer and SASL. Raw connections use
	// them too.
	Options []kgo.Opt
	// Leaders maps each partition to its leader's address, for servers that do not support Metadata
	// requests. If it is nil, the leaders are looked up in the cluster.
	Leaders map[int32]string
}

// Watch configures optional monitoring during a run. The zero value monitors nothing.
type Watch struct {
	// Processes are the PIDs of local brokers whose CPU time and memory are measured.
	Processes []int
	// Progress, if not nil, is called once per second.
	Progress func(Progress)
}

// Progress is a snapshot of a run.
type Progress struct {
	At      time.Duration // time since the start
	Total   time.Duration // total duration, including the warm-up
	Warming bool
	Records int64 // records transferred in the last second
	Bytes   int64
}

// Run applies the workload to an existing topic. It returns when the run has ended and the
// outstanding responses have arrived, or at the first error from the cluster.
func (l *Load) Run(ctx context.Context, c *Cluster, w Watch) (*Result, error) {
	if err := l.check(); err != nil {
		return nil, err
	}
	t := newRecorder(l)
	defer t.timers.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	start := l.rawWorkers
	if l.Client == Real {
		start = l.clients
	}
	pool, err := start(ctx, c, t)
	if err != nil {
		return nil, err
	}
	t.started = time.Now()
	for _, work := range pool.work {
		pool.running.Go(func() {
			if err := work(ctx); err != nil {
				cancel(err)
			}
		})
	}
	usage, err := t.watch(ctx, w)
	if err != nil {
		cancel(err)
	}
	pool.finish(ctx, cancel)
	if err := context.Cause(ctx); err != nil && !errors.Is(err, errFinished) {
		return nil, err
	}
	return t.result(l, usage, len(w.Processes) > 0), nil
}
