package workcheck

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

const lossKey = "ottla-state-loss"

func (c *watchedCluster) setPolicy(topic, policy string) {
	c.T.Helper()
	c.setConfig(topic, "cleanup.policy", policy)
}

func (c *watchedCluster) setConfig(topic, name, value string) {
	c.T.Helper()
	change := []kadm.AlterConfig{{Name: name, Value: &value}}
	altered, err := c.Admin().AlterTopicConfigs(c.Context(), change, topic)
	c.check(err)
	c.check(altered[0].Err)
	time.Sleep(time.Second) // until the brokers know it
}

func (c *watchedCluster) deleteFirstRecord(topic string, partition int32) {
	c.T.Helper()
	c.setPolicy(topic, "delete")
	var before kadm.Offsets
	before.AddOffset(topic, partition, 1, -1)
	deleted, err := c.Admin().DeleteRecords(c.Context(), before)
	c.check(errors.Join(err, deleted.Error()))
	c.setPolicy(topic, "compact")
}

// expectOnce fails unless the cluster's health has a text, and the doctor does not repeat it.
func (c *watchedCluster) expectOnce(text string) {
	c.T.Helper()
	doctor := admin.New(c.Client(), admin.Options{})
	var cluster *admin.Cluster
	wait.Within(c.T, namedWithin, "the health", func() (err error) {
		if cluster, err = doctor.InspectCluster(c.Context()); err != nil {
			return err
		}
		if health := fmt.Sprint(health.Problems(cluster)); !strings.Contains(health, text) {
			return fmt.Errorf("it is %s, want %s", health, text)
		}
		return nil
	})
	problems, err := health.Diagnose(c.Context(), doctor, cluster, time.Millisecond)
	c.check(err)
	if n := strings.Count(fmt.Sprint(problems), text); n != 1 {
		c.T.Errorf("the doctor has %q %d times: %v", text, n, problems)
	}
}

func startReporting(t *testing.T, nodes int, props memcluster.Props) *watchedCluster {
	c := startWatched(t, nodes, props)
	for n, w := range c.watchers {
		n.Node.AddParts(w.Parts)
	}
	return c
}

func TestALossIsReportedUntilItIsAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startReporting(t, 1, nil)
		c.serve(model.IcebergTopic)
		for _, topic := range []string{
			"_schemas", "connect-configs", "connect-offsets", "connect-status", catalog.Topic, model.IcebergTopic,
			"etl-offsets",
		} {
			c.createCompacted(topic, `["a",{}]`, "{}", `["b",{}]`, "{}")
			c.deleteFirstRecord(topic, 0)
			lost := "topic " + topic + " was truncated or deleted: "
			c.await("service topic " + topic + " degraded " + lost + "retention .*" + lossKey + "=1 .*")
			c.expectOnce(lost)
			c.produce(topic, lossKey, `"seen by an instance"`)
			c.await("service topic " + topic + " failed " + lost + "seen by an instance .*")
			c.expectOnce(lost)
			c.produce(topic, lossKey, "1")
			c.await()
		}

		c.createCompacted("order-status", "a", "{}", "b", "{}")
		c.deleteFirstRecord("order-status", 0)
		c.staysClean(namedWithin)
	})
}

func TestAMissingTopicIsReportedIfAnotherShowsThatItHadRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startReporting(t, 1, nil)
		c.createCompacted(catalog.ReportTopic, "runner", "{}")
		c.expectOnce("it went missing after SQL runners had read it")
		c.createCompacted(catalog.Topic)
		c.await()

		c.createCompacted(model.RegistryIDsPrefix+"types", ".", "1")
		c.expectOnce("its topic types is missing or empty")
		c.createCompacted("types", "marker", `{"lost":true}`)
		c.expectOnce("its topic types has lost records")
		c.produce("types", "marker", "{}")
		c.await()
	})
}

func TestRisksAndTheLossesOfOtherBrokersAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startReporting(t, 3, replicated())
		const topic = "connect-offsets"
		compact := "compact"
		_, err := c.Admin().CreateTopic(c.Context(), 3, 1, map[string]*string{"cleanup.policy": &compact}, topic)
		c.check(err)
		c.expectOnce("holds the state of a service, but has 1 replica")
		c.setPolicy(topic, "compact,delete")
		c.expectOnce("cleanup.policy is compact,delete")

		for i := range 20 { // enough keys for each partition
			c.produce(topic, fmt.Sprint(i), "{}")
		}
		c.deleteFirstRecord(topic, 1)
		c.expectOnce("has removed its first 1 offset")
	})
}

func TestTheReportOfADeletedConfigTopicHasTheStepsThatBringItBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWatched(t, 1, nil)
		works := []string{"connector in working", "task in-0 working"}
		first := c.startWorker("w1", nil)
		first.create("in")
		c.await(works...)
		_, err := c.Admin().DeleteTopic(c.Context(), defaultConfigTopic)
		c.check(err)
		const steps = ".*`ottla topic delete --erase connect-configs`.*`ottla topic undelete connect-configs`.*"
		c.check(match((<-first.Failed()).Error(), "(?s)"+steps))
		first.stop()
		c.await("service topic connect-configs failed " + steps)

		// These are the requests of the two commands.
		created, _ := c.Nodes[0].Node.Image().Topic(defaultConfigTopic)
		_, err = c.Admin().DeleteTopic(c.Context(), defaultConfigTopic)
		c.check(err)
		erase := trash.EraseRequest{Name: defaultConfigTopic, ID: created.ID.String()}
		_, err = operation.Call[struct{}](c.Context(), c.Client(), trash.EraseOperation, erase)
		c.check(err)
		undelete := trash.UndeleteRequest{Name: defaultConfigTopic}
		_, err = operation.Call[trash.UndeleteResponse](c.Context(), c.Client(), trash.UndeleteOperation, undelete)
		c.check(err)
		c.startWorker("w2", nil)
		c.await(works...)
	})
}
