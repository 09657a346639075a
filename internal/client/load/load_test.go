package load_test

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/load"
	"ottla.dev/ottla/ottlatest"
)

const topic = "t"

// cluster starts a node and creates the test topic with the given number of partitions.
func cluster(t *testing.T, partitions int32, node ...ottlatest.Option) (*load.Cluster, *kadm.Client) {
	t.Helper()
	n := ottlatest.NewCluster(t, node...)
	opts := []kgo.Opt{kgo.SeedBrokers(n.Bootstrap()...)}
	client, err := kgo.NewClient(opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	adm := kadm.NewClient(client)
	if _, err := adm.CreateTopic(t.Context(), partitions, 1, nil, topic); err != nil {
		t.Fatal(err)
	}
	return &load.Cluster{Options: opts}, adm
}

func brief(kind load.Kind) load.Load {
	l := load.Defaults(kind)
	l.Topic = topic
	l.Record = 100
	l.Batch = 1000
	l.Warm = 0
	l.Time = time.Second
	return l
}

func run(t *testing.T, l load.Load, c *load.Cluster) *load.Result {
	t.Helper()
	r, err := l.Run(t.Context(), c, load.Watch{Processes: []int{os.Getpid()}})
	if err != nil {
		t.Fatalf("%+v: %v", l, err)
	}
	return r
}

// runUntilCounted runs l until a result counts more than least records, and returns that result and the number of runs.
//
// A result counts only the responses that arrive within l.Time, and a busy machine can take more than a second for the
// first response. Each further run therefore lasts twice as long. Its rate is halved, so every run at a fixed rate
// writes the same number of records.
func runUntilCounted(t *testing.T, l load.Load, c *load.Cluster, least int64) (r *load.Result, runs int64) {
	t.Helper()
	const longest = 16 * time.Second
	for runs = 1; ; runs++ {
		r = run(t, l, c)
		if r.Unanswered != 0 {
			t.Fatalf("%d requests without an answer", r.Unanswered)
		}
		if r.Records > least {
			return r, runs
		}
		if l.Time >= longest {
			t.Fatalf("%d records counted in %v, want more than %d", r.Records, l.Time, least)
		}
		l.Time *= 2
		l.Rate /= 2
	}
}

func written(t *testing.T, adm *kadm.Client) (sum int64) {
	t.Helper()
	ends, err := adm.ListEndOffsets(t.Context(), topic)
	if err != nil {
		t.Fatal(err)
	}
	ends.Each(func(o kadm.ListedOffset) { sum += o.Offset })
	return sum
}

// With a fixed rate, the number of records at the end of the run is known in advance.
func TestFixedRateWritesExpectedRecords(t *testing.T) {
	for _, client := range []string{load.Raw, load.Real} {
		for name, change := range map[string]func(*load.Load){
			"plain":         func(*load.Load) {},
			"leader's ack":  func(l *load.Load) { l.Acks = 1 },
			"no ack":        func(l *load.Load) { l.Acks = 0 },
			"zstd":          func(l *load.Load) { l.Compression = "zstd" },
			"connections":   func(l *load.Load) { l.Connections = 7 },
			"a record each": func(l *load.Load) { l.Batch = 1 },
			"end to end":    func(l *load.Load) { l.Kind = load.Latency },
			"three consumers": func(l *load.Load) {
				l.Kind = load.Latency
				l.Consumers = 3
				l.Connections = 2
			},
		} {
			t.Run(client+"/"+name, func(t *testing.T) {
				t.Parallel()
				c, adm := cluster(t, 3)
				l := brief(load.Produce)
				l.Client = client
				l.Rate = 1600
				change(&l)
				r, runs := runUntilCounted(t, l, c, 0)
				// With acks=0, records may still be in flight.
				if got := written(t, adm); got != 1600*runs && l.Acks != 0 {
					t.Errorf("%d records are there, want %d", got, 1600*runs)
				}
				if r.Records > 1600 {
					t.Errorf("%d records counted, want at most 1600", r.Records)
				}
				each := int64(1)
				if l.Kind == load.Latency {
					each = int64(l.Consumers)
				}
				if client == load.Raw && l.Batch > 1 {
					each = each * 200 / 1600 // eight records per batch
				}
				if l.Kind == load.Latency && client == load.Real && r.Latency.Count != 1600*each {
					t.Errorf("%d latencies, want %d", r.Latency.Count, 1600*each)
				}
			})
		}
	}
}

func TestTransactionsAreCommittedAndTimedAsAWhole(t *testing.T) {
	c, adm := cluster(t, 1)
	l := brief(load.Produce)
	l.Rate = 40
	l.Transaction = 4
	l.Connections = 2
	if _, err := l.Run(t.Context(), c, load.Watch{}); err == nil || !strings.Contains(err.Error(), load.Real) {
		t.Errorf("transactions of the raw client: %v", err)
	}
	l.Client = load.Real
	if r := run(t, l, c); r.Latency.Count != 10 || r.Unanswered != 0 {
		t.Errorf("%d latencies, %d without an answer; want one for each of 10 transactions",
			r.Latency.Count, r.Unanswered)
	}
	if got := written(t, adm); got < 48 || got > 50 { // each producer's last transaction marker may still be in flight
		t.Errorf("the log ends at %d, want 40 records and 10 markers", got)
	}
}

// If the broker has no fetch session slots, every request must list all partitions.
func TestConsumersWorkWithoutFetchSession(t *testing.T) {
	c, adm := cluster(t, 3, ottlatest.Property("max.incremental.fetch.session.cache.slots", "0"))
	l := brief(load.Latency)
	l.Batch = 1
	l.Rate = 100
	if r := run(t, l, c); r.Latency.Count != written(t, adm) || r.Unanswered != 0 {
		t.Errorf("%d of %d records were timed, %d never read", r.Latency.Count, written(t, adm), r.Unanswered)
	}
}

func TestConsumersRewindAtEnd(t *testing.T) {
	for _, client := range []string{load.Raw, load.Real} {
		t.Run(client, func(t *testing.T) {
			c, adm := cluster(t, 3)
			fill := brief(load.Produce)
			fill.Rate = 1600
			run(t, fill, c)
			l := brief(load.Consume)
			l.Client = client
			l.Connections = 2
			// Only a consumer that rewinds can read more records than the topic has.
			if r, _ := runUntilCounted(t, l, c, written(t, adm)); r.Throughput() <= 0 {
				t.Errorf("%d records read of a topic with 1600, %f MB/s", r.Records, r.Throughput())
			}
		})
	}
}

// A server that stalls once for half a second delays every request scheduled during the stall. With
// coordinated omission, only one request would be recorded as slow.
func TestAStallShowsInThePercentiles(t *testing.T) {
	l := brief(load.Produce)
	l.Batch = 1
	l.Rate = 1000
	l.Depth = 1
	const pause = 500 * time.Millisecond
	c := &load.Cluster{Leaders: map[int32]string{0: stalling(t, 250, pause)}}
	r := run(t, l, c)
	if r.Latency.Count != 1000 {
		t.Errorf("%d latencies, want 1000", r.Latency.Count)
	}
	// Half of the requests were scheduled during the stall, and waited for half of it on average.
	if r.Latency.P90 < 350 || r.Latency.Mean < 100 {
		t.Errorf("p90 %.1f ms, mean %.1f ms: the pause of %v does not show", r.Latency.P90, r.Latency.Mean, pause)
	}
}

// stalling starts a server that responds to Produce requests and pauses once, after the given
// number of requests. It returns the server's address.
func stalling(t *testing.T, after int, pause time.Duration) string {
	t.Helper()
	socket, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.Close() })
	go func() {
		conn, err := socket.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		for n := 0; ; n++ {
			var head [12]byte // length, key, version, correlation id
			if _, err := io.ReadFull(conn, head[:]); err != nil {
				return
			}
			if _, err := io.CopyN(io.Discard, conn, int64(binary.BigEndian.Uint32(head[:]))-8); err != nil {
				return
			}
			if n == after {
				<-time.After(pause)
			}
			response := append(binary.BigEndian.AppendUint32(nil, 47), head[8:]...)
			response = append(response, "\x00\x00\x00\x01\x00\x01t\x00\x00\x00\x01"...)
			if _, err := conn.Write(append(response, make([]byte, 47-4-11)...)); err != nil {
				return
			}
		}
	}()
	return socket.Addr().String()
}

func TestInvalidSettingsAreRejected(t *testing.T) {
	for want, change := range map[string]func(*load.Load){
		"at a fixed rate": func(l *load.Load) { l.Kind = load.Latency },
		"acks 2":          func(l *load.Load) { l.Acks = 2 },
		"lzma":            func(l *load.Load) { l.Compression = "lzma" },
		"connections 0":   func(l *load.Load) { l.Connections = 0 },
		"duration":        func(l *load.Load) { l.Time = 0 },
		"client":          func(l *load.Load) { l.Client = "java" },
	} {
		l := brief(load.Produce)
		change(&l)
		_, err := l.Run(t.Context(), &load.Cluster{}, load.Watch{})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestClusterErrorEndsRun(t *testing.T) {
	c, _ := cluster(t, 1)
	l := brief(load.Produce)
	// exceeds the default max.message.bytes of 1 MB
	l.Record = 2 << 20
	l.Batch = 4 << 20
	l.Time = time.Hour
	_, err := l.Run(t.Context(), c, load.Watch{})
	if err == nil || !strings.Contains(err.Error(), "MESSAGE_TOO_LARGE") {
		t.Errorf("got %v", err)
	}
	l.Topic = "nowhere"
	if _, err := l.Run(t.Context(), c, load.Watch{}); err == nil || !strings.Contains(err.Error(), "nowhere") {
		t.Errorf("got %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	l = brief(load.Produce)
	if _, err := l.Run(ctx, c, load.Watch{}); !errors.Is(err, context.Canceled) {
		t.Errorf("an interrupted run gives %v", err)
	}
}

// Scripts depend on these JSON keys.
func TestAResultIsReadableJSON(t *testing.T) {
	c, _ := cluster(t, 1)
	result, runs := runUntilCounted(t, brief(load.Produce), c, 0)
	seconds := 1 << (runs - 1)
	text, err := json.Marshal(result)
	if err != nil {
		t.Fatal(err)
	}
	var r struct {
		Load      struct{ Kind, Client string }
		Seconds   float64
		Records   int64
		LatencyMs map[string]float64 `json:"latency_ms"`
		Series    []struct{ Records, Bytes int64 }
		Client    struct {
			CPU float64 `json:"cpu_seconds_per_gb"`
		}
		Brokers map[string]float64
	}
	if err := json.Unmarshal(text, &r); err != nil {
		t.Fatal(err)
	}
	var inSeries int64
	for _, second := range r.Series {
		inSeries += second.Records
	}
	if r.Load.Kind != "produce" || r.Load.Client != "raw" || r.Seconds != float64(seconds) || r.Records == 0 ||
		r.LatencyMs["p999"] == 0 || len(r.Series) != seconds || inSeries != r.Records {
		t.Errorf("%s", text)
	}
}
