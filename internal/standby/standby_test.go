package standby_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
)

// name is that of the standby in all tests.
const name = "dr"

// writableWithin is the longest that a promotion may take, in fake time.
const writableWithin = 5 * time.Second

// withPair runs a test in fake time with two clusters of n nodes, of which B is to be the standby.
func withPair(t *testing.T, n int, props memcluster.Props, test func(*testing.T, *standbytest.Pair)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := standbytest.New(t, n, props)
		for _, s := range []*standbytest.Site{p.A, p.B} {
			s.Props["default.replication.factor"] = fmt.Sprint(n)
			s.Props["offsets.topic.replication.factor"] = fmt.Sprint(n)
			s.Props["offsets.topic.num.partitions"] = "2"
			s.Props["transaction.state.log.num.partitions"] = "2"
		}
		p.SetDelay(25 * time.Millisecond)
		p.Start()
		test(t, p)
	})
}

// pass lets fake time pass.
func pass(d time.Duration) { time.Sleep(d) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func mentions(t *testing.T, what string, lines []string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(strings.Join(lines, "\n"), part) {
			t.Errorf("%s lacks %q: %q", what, part, lines)
		}
	}
}

func producer(s *standbytest.Site, opts ...kgo.Opt) *kgo.Client {
	return s.Client(append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
}

func send(s *standbytest.Site, client *kgo.Client, topic string, partition int32, values ...string) error {
	for _, value := range values {
		record := &kgo.Record{Topic: topic, Partition: partition, Value: []byte(value)}
		if err := client.ProduceSync(s.Context(), record).FirstErr(); err != nil {
			return err
		}
	}
	return nil
}

func produce(s *standbytest.Site, topic string, partition int32, values ...string) {
	s.T.Helper()
	client := producer(s)
	defer client.Close()
	must(s.T, send(s, client, topic, partition, values...))
}

// begin starts a transaction that writes a value to the first partition of some topics.
func begin(s *standbytest.Site, id, value string, topics ...string) *kgo.Client {
	s.T.Helper()
	client := producer(s, kgo.TransactionalID(id), kgo.TransactionTimeout(10*time.Minute))
	must(s.T, client.BeginTransaction())
	for _, topic := range topics {
		must(s.T, send(s, client, topic, 0, value))
	}
	return client
}

func transact(s *standbytest.Site, value string, topics ...string) {
	s.T.Helper()
	must(s.T, begin(s, value, value, topics...).EndTransaction(s.Context(), kgo.TryCommit))
}

// records returns the committed records of a partition as OFFSET=VALUE, without the offsets after a failover's gap.
func records(s *standbytest.Site, topic string, partition int32) string {
	s.T.Helper()
	client := s.Client()
	defer client.Close()
	ends, err := kadm.NewClient(client).ListEndOffsets(s.Context(), topic)
	must(s.T, errors.Join(err, ends.Error()))
	var all []string
	bounds := fetch.Range{From: fetch.At(fetch.Earliest), To: ends[topic][partition].Offset}
	from := fetch.NewTopic(fetch.Via(client), topic)
	must(s.T, fetch.ReadRange(s.Context(), from, partition, bounds, fetch.Config{}, func(r *kgo.Record) error {
		offset := fmt.Sprint(r.Offset)
		if r.Offset >= 1<<32 {
			offset = "far"
		}
		all = append(all, offset+"="+string(r.Value))
		return nil
	}))
	return strings.Join(all, " ")
}

func commit(s *standbytest.Site, group, topic string, offset int64) {
	s.T.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1)
	must(s.T, s.Admin().CommitAllOffsets(s.Context(), group, offsets))
}

// committed returns a group's offset in the first partition of a topic, or -1.
func committed(s *standbytest.Site, group, topic string) int64 {
	s.T.Helper()
	offsets, err := s.Admin().FetchOffsets(s.Context(), group)
	if !errors.Is(err, kerr.GroupIDNotFound) {
		must(s.T, err)
	}
	if offset, found := offsets.Lookup(topic, 0); found {
		return offset.At
	}
	return -1
}

func awaitState(s *standbytest.Site, state condition.State, cause string) standbyop.Status {
	s.T.Helper()
	return s.AwaitStatus(name, fmt.Sprintf("the state %s (%s)", state, cause), func(status standbyop.Status) bool {
		return status.State == state && strings.Contains(status.Cause, cause)
	})
}

func partOf(n *memcluster.Node) condition.Part {
	parts := n.Parts()
	if i := slices.IndexFunc(parts, func(p condition.Part) bool { return p.Kind == condition.Standby }); i >= 0 {
		return parts[i]
	}
	return condition.Part{}
}

// promoteInTime fails the test unless the topics accept writes soon.
func promoteInTime(s *standbytest.Site, req standbyop.PromoteRequest) standbyop.PromotePlan {
	s.T.Helper()
	req.Name = name
	began := time.Now()
	plan := s.AwaitPromotion(req)
	if took := time.Since(began); took > writableWithin {
		s.T.Errorf("the promotion took %v", took)
	}
	return plan
}
