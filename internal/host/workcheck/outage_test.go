package workcheck

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/test/memcluster"
)

// serve follows topics with an ordinary consumer, as another vendor's registry does.
func (c *watchedCluster) serve(topics ...string) (stop func()) {
	client := c.Client(kgo.ConsumeTopics(topics...), kgo.MetadataMaxAge(10*time.Second))
	go func() {
		for c.T.Context().Err() == nil {
			if client.PollFetches(c.T.Context()).IsClientClosed() {
				return
			}
		}
	}()
	return client.Close
}

func TestStateThatNothingServesIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWatched(t, 1, nil)
		for _, topic := range []string{"types", model.RegistryIDsPrefix + "types", model.IcebergTopic, "_schemas"} {
			c.createCompacted(topic, "a", "{}")
		}
		stop := c.serve("types", model.IcebergTopic)
		c.staysClean(2 * namedWithin)
		stop()
		c.staysClean(restartGrace)
		c.await("service reader of __ottla_iceberg degraded no Iceberg catalog .*",
			"service reader of types degraded no schema registry .*")
		c.serve("types", model.IcebergTopic)
		c.await()
	})
}

func TestAPolicyThatTheNextStartRejectsIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startReporting(t, 1, nil)
		for _, topic := range []string{"_schemas", model.RegistryIDsPrefix + "_schemas", catalog.Topic} {
			c.CreateTopic(topic, 1, memcluster.Props{"retention.ms": "-1"})
		}
		c.expectOnce("its service rejects it when it starts")
		c.await("service topic _schemas degraded .*")
	})
}

func TestAStatusThatCannotBeReplacedIsNotTrusted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWatched(t, 1, nil)
		w := c.startWorker("w1", nil)
		w.create("in")
		c.await("connector in working", "task in-0 working")
		c.setConfig("connect-status", "max.message.bytes", "70")
		c.broken.Store(true)
		const unknown = " degraded its state is unknown, .*MESSAGE_TOO_LARGE.*"
		c.await("connector in"+unknown, "task in-0"+unknown, "service topic connect-status degraded .* is 70.*")
		c.check(match(fmt.Sprint(w.Problem()), "cannot write to topic connect-status.*"))

		c.setConfig("connect-status", "max.message.bytes", "100000")
		c.await("connector in working", "task in-0 failed .*the input is missing.*")
		time.Sleep(restartGrace)
		c.check(w.Problem())
	})
}

func TestAFailureOutlastsARollingRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWatched(t, 3, replicated())
		var workers []testWorker
		for i := range c.Nodes {
			workers = append(workers, c.startWorker(fmt.Sprint("w", i), nil))
		}
		c.broken.Store(true)
		workers[0].create("in")
		failure := []string{"connector in working", "task in-0 failed .*"}
		c.await(failure...)
		staysFailed := func(d time.Duration) {
			t.Helper()
			isFailed := func(p condition.Part) bool { return p.Name == "in-0" && p.State == condition.Failed }
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(interval / 4) {
				if parts := c.parts(); !slices.ContainsFunc(parts, isFailed) {
					t.Fatalf("the failure has vanished: %s", describe(parts))
				}
			}
		}
		staysFailed(crashGrace)
		for i, n := range c.Nodes {
			workers[i].stop()
			c.stop(n)
			staysFailed(interval)
			c.Start(n)
			c.watch(n, n.DialAsSelf())
			c.startWorker(fmt.Sprint("w", i), nil)
			staysFailed(8 * time.Second)
		}
		staysFailed(successionPeriod)
		c.await(failure...) // by one node
	})
}
