package compat_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

// Every client reads across the gaps of two restores, alone and in a group that commits and resumes. Half of the
// partitions have no records between the gaps.
func TestClientsCrossTheGapsOfRestores(t *testing.T) {
	setUp(t)
	suite.Slow(t)
	t.Parallel()
	store := "file://" + t.TempDir()
	b := newBrokerOf(t, "ottla", append([]string{"ottla.tier.url=" + store}, fastGroupSettings...)...)
	libraries := tested(t)
	for _, l := range libraries { // the group scenario writes to its topic
		b.createTopic(t, l.topic(), 6)
	}
	var want strings.Builder
	produce := func(first, end int) {
		cl := newClient(t, b.Addr, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		defer cl.Close()
		for i := first; i < end; i++ {
			value := fmt.Appendf(nil, "value %02d", i)
			var records []*kgo.Record
			for _, l := range libraries {
				records = append(records, &kgo.Record{Topic: l.topic(), Partition: int32(i % 6), Value: value})
			}
			if err := cl.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
				t.Fatal(err)
			}
			fmt.Fprintf(&want, "%s\n", value)
		}
	}
	produce(0, 30)
	b.backUpAndRestore(t, store)
	produce(30, 33)
	b.backUpAndRestore(t, store)
	produce(33, 60)
	cl := newClient(t, b.Addr)
	awaitCoordinators(t, cl)

	group := subtests(t, 2*clientsAtOnce)
	defer group.wait()
	for _, l := range libraries {
		group.run(l.topic(), func(t *testing.T) {
			if l.has(committed) {
				if d := difference(l.run(t, "read", b.Addr, l.topic(), "read_committed"), want.String()); d != "" {
					t.Fatal(d)
				}
			}
			got := l.run(t, "group", b.Addr, l.topic(), l.topic(), strings.Fields(l.groups)[0])
			if !strings.Contains(got, "read 60 60 0 True") {
				t.Errorf("the group scenario printed:\n%s", got)
			}
			const uncommitted = 6 // the scenario need not commit the records that it has added
			lags, err := kadm.NewClient(cl).Lag(t.Context(), l.topic())
			lag := lags[l.topic()].Lag
			if err != nil || len(lag[l.topic()]) != 6 || lag.Total() > uncommitted {
				t.Errorf("the group has the lag %d in %d partitions: %v", lag.Total(), len(lag[l.topic()]), err)
			}
		})
	}
}

// The share consumers of Java and librdkafka continue with the records on both sides of a gap.
func TestShareConsumersCrossTheGapOfARestore(t *testing.T) {
	fullOnly(t)
	store := "file://" + t.TempDir()
	b := newBrokerOf(t, "ottla", "ottla.tier.url="+store, "share.coordinator.state.topic.num.partitions=2")
	clients := map[string]clientDriver{
		"java": newestJava().class(t, "Share"), "librdkafka": pythonScript("share.py", "confluent"),
	}
	for name, client := range clients {
		q := b.shareQueue(t, name)
		q.produce("done")
		q.consume(client, "done/1")
		q.produce("a release")
	}
	b.backUpAndRestore(t, store)
	for name, client := range clients {
		t.Run(name, func(t *testing.T) {
			q := newShareQueue(t, b.Addr, name)
			q.produce("b c")
			q.consume(client, "a/1 b/1 c/1 release/1 release/2 release/3")
			q.wantLetters([4]string{"release", "2", "3", exhausted})
		})
	}
}

// backUpAndRestore replaces the broker's disk with a new backup of it.
func (b *broker) backUpAndRestore(t *testing.T, store string) {
	t.Helper()
	b.backUp(t)
	b.restoreFrom(t, store)
}

func (b *broker) backUp(t *testing.T) {
	t.Helper()
	if _, err := backupop.Run(t.Context(), newClient(t, b.Addr), nil); err != nil {
		t.Fatal(err)
	}
}

// restoreFrom replaces the broker's disk with its last backup.
func (b *broker) restoreFrom(t *testing.T, store string) {
	t.Helper()
	b.stop(t)
	if err := os.RemoveAll(b.Data); err != nil {
		t.Fatal(err)
	}
	restore := exec.Command(testbed.CoreOttla(t), "storage", "restore", store, "--config", b.Properties, "--execute")
	if out, err := restore.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	b.start(t)
}
