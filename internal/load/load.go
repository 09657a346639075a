// Package load puts a Kafka cluster under load and measures how it bears it: any
// cluster, since it speaks only Kafka's protocol. `ottla bench` and the programs of
// bench share it.
//
// The one idea: the generator costs little and waits for nobody. Batches are encoded
// once and sent again and again over raw connections, so that client and broker can
// share a machine and the broker's part is what shows. At a fixed rate each request has
// a time at which it is due, and its latency counts from there, not from when the
// connection was free for it: a broker that stalls for a second has delayed everything
// that was due in this second, and the percentiles say so (no coordinated omission).
//
//	schedule ─▶ lane: writer ─▶ connection ─▶ broker
//	                    │ under way                │
//	             lane: reader ◀── connection ◀─────┘
//	                    └─▶ tally: histograms, a series over time
//
// A lane is one connection with two goroutines and a job, which makes the requests and
// reads the answers: producer.go, consumer.go. What a real client costs and feels is
// measured with franz-go in place of the lanes (real.go). Nothing is shared between runs.
package load

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/batch"
)

// Kind is what a load does.
type Kind string

// Kinds of loads.
const (
	Produce Kind = "produce" // writes; the latency is that of the acknowledgement
	Consume Kind = "consume" // reads what is there, again and again
	Latency Kind = "latency" // writes and reads; from when a batch is due until a consumer has it
)

// Load is one run of the generator. Its JSON form is part of a result's.
type Load struct {
	Kind  Kind   `json:"kind"`
	Topic string `json:"topic"`
	// Client is "raw", for batches encoded beforehand, or "franz-go", for a real client.
	Client string `json:"client"`

	Record      int    `json:"record_bytes"` // of a record's value
	Batch       int    `json:"batch_bytes"`  // of a batch before compression, at most; at least one record
	Compression string `json:"compression"`
	Acks        int16  `json:"acks"` // -1 all, 1 the leader, 0 none
	Fetch       int32  `json:"fetch_bytes"`
	// Rate is in records a second, of all connections together; 0 is as fast as answers come.
	Rate float64 `json:"rate"`

	// Transaction is how many records are committed together; 0 is none. Latency then ends
	// with the commit. Only a real client that produces with acks=all has them.
	Transaction int `json:"transaction_records,omitempty"`

	Connections int `json:"connections"` // of producers; of consumers where nothing is written
	Consumers   int `json:"consumers"`   // each of which reads all partitions, with Latency
	Depth       int `json:"depth"`       // requests under way on a producer's connection

	Warm time.Duration `json:"-"` // before anything counts
	Time time.Duration `json:"-"` // that counts
}

// Clients.
const (
	Raw  = "raw"
	Real = "franz-go"
)

// Defaults is a load of a kind with everything that may be left out.
func Defaults(kind Kind) Load {
	return Load{
		Kind: kind, Client: Raw, Record: 1000, Batch: 64 << 10, Compression: "none", Acks: -1, Fetch: 1 << 20,
		Connections: 1, Consumers: 1, Depth: 5, Warm: 3 * time.Second, Time: 10 * time.Second,
	}
}

// grace is how long after its time a load waits for answers that are owed.
const grace = 10 * time.Second

// check finds what makes no load.
func (l *Load) check() error {
	if _, err := batch.ParseCodec(l.Compression); err != nil {
		return err
	}
	for name, n := range map[string]int{"record size": l.Record, "connections": l.Connections, "consumers": l.Consumers, "depth": l.Depth, "fetch size": int(l.Fetch)} {
		if n < 1 {
			return fmt.Errorf("%s %d: at least 1 is needed", name, n)
		}
	}
	switch {
	case l.Time <= 0 || l.Warm < 0:
		return fmt.Errorf("a time of %v after a warm-up of %v measures nothing", l.Time, l.Warm)
	case l.Rate < 0:
		return fmt.Errorf("rate %g: want records a second, or 0 for as fast as it goes", l.Rate)
	case l.Acks < -1 || l.Acks > 1:
		return fmt.Errorf("acks %d: want -1 (all), 1 (the leader) or 0 (none)", l.Acks)
	case l.Kind == Latency && l.Rate == 0:
		return errors.New("latency end to end is measured at a fixed rate: as fast as it goes, it is only the length of the queue")
	case l.Client != Raw && l.Client != Real:
		return fmt.Errorf("client %q: want %s or %s", l.Client, Raw, Real)
	case l.Transaction < 0:
		return fmt.Errorf("transactions of %d records: want 1 or more, or 0 for none", l.Transaction)
	case l.Transaction > 0 && (l.Kind != Produce || l.Client != Real || !l.idempotent()):
		return fmt.Errorf("transactions need the client %s, acks=all and a depth of at most 5", Real)
	}
	return nil
}

// idempotent tells whether a real client's producer can be that.
func (l *Load) idempotent() bool { return l.Acks == -1 && l.Depth <= 5 }

// records is how many records a batch has.
func (l *Load) records() int {
	const overhead = 12 // of a record without a key, about
	return max(1, (l.Batch-batch.HeaderSize)/(l.Record+overhead))
}

// Cluster is how a cluster is reached.
type Cluster struct {
	// Options are those of clients: where to begin, how to dial, login. Raw connections
	// are made with them too.
	Options []kgo.Opt
	// Leaders has the address of each partition's leader; nil: the cluster is asked. It
	// is for servers that answer only what a load sends.
	Leaders map[int32]string
}

// Watch is what is looked at beside the load itself. The zero value is nothing.
type Watch struct {
	// Processes are the brokers' ids on this machine, whose CPU and memory count.
	Processes []int
	// Progress, if not nil, is told once a second what has come so far.
	Progress func(Progress)
}

// Progress is a moment of a running load.
type Progress struct {
	At      time.Duration // since the beginning
	Total   time.Duration // until the end
	Warming bool
	Records int64 // answered in the last second
	Bytes   int64
}

// Run puts a load on a topic that is there and returns when its time is over and what
// it owes has been answered. An error of the cluster's ends it.
func (l *Load) Run(ctx context.Context, c *Cluster, w Watch) (*Result, error) {
	if err := l.check(); err != nil {
		return nil, err
	}
	t := newTally(l)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	start := l.lanes
	if l.Client == Real {
		start = l.clients
	}
	crew, err := start(ctx, c, t)
	if err != nil {
		return nil, err
	}
	t.began = time.Now()
	for _, work := range crew.work {
		crew.running.Go(func() {
			if err := work(ctx); err != nil {
				cancel(err)
			}
		})
	}
	usage, err := t.watch(ctx, w)
	if err != nil {
		cancel(err)
	}
	crew.finish(ctx, cancel)
	if err := context.Cause(ctx); err != nil && !errors.Is(err, errOver) {
		return nil, err
	}
	return t.result(l, usage, len(w.Processes) > 0), nil
}
