package commands

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

func TestAListWithoutOneOfItsCoordinatorsIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 3, memcluster.Props{
			"offsets.topic.num.partitions": "3", "offsets.topic.replication.factor": "1",
		})
		c.CreateTopic("orders", 1, nil)
		var offsets kadm.Offsets
		offsets.AddOffset("orders", 0, 0, -1)
		wait.For(t, "the commit", func() error { return c.Admin().CommitAllOffsets(t.Context(), "billing", offsets) })
		c.Stop(c.Leader(model.OffsetsTopic, model.CoordinatorPartition("billing", 3)))
		settle()
		groups, err := admin.New(c.Client(), admin.Options{}).ListGroups(t.Context())
		if err == nil || !strings.Contains(err.Error(), "has no leader") {
			t.Errorf("the list is %v, with the error %v", groups, err)
		}
		if !errclass.Retriable(err) {
			t.Errorf("a mirror would stop at %v", err)
		}

		s := &shell{t: t, dial: c.Net.Dialer(memcluster.ClientHost)}
		s.flags = func(string) string { return "-b " + c.Nodes[0].BrokerAddr() + "," + c.Nodes[1].BrokerAddr() }
		for line, want := range map[string]int{"top --every 100ms": 0, "streams reset app": 1} {
			if code, text := s.run(line, ""); code != want || !strings.Contains(text, "the list is incomplete") {
				t.Errorf("%s: exit code %d\n%s", line, code, text)
			}
		}
	})
}

// bytesRead is a hook that counts the bytes of a client's responses.
type bytesRead struct{ atomic.Int64 }

func (b *bytesRead) OnBrokerRead(_ kgo.BrokerMetadata, _ int16, n int, _, _ time.Duration, _ error) {
	b.Add(int64(n))
}

func TestAListDoesNotReadTheMetadataOfOtherTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 1, nil)
		cost := func() int64 {
			var read bytesRead
			cl := c.Client(kgo.WithHooks(&read))
			if _, err := admin.New(cl, admin.Options{}).ListGroups(t.Context()); err != nil {
				t.Fatal(err)
			}
			return read.Load()
		}
		before := cost()
		c.CreateTopic("wide", 300, nil)
		if after := cost(); after > 2*before {
			t.Errorf("a list reads %d bytes, and %d without the topic", after, before)
		}
	})
}
