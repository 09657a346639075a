package tier_test

import (
	"errors"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

// changeConfigs sets configs of a topic, and returns the error with its message.
func changeConfigs(c *tiertest.Cluster, topic string, configs tiertest.Props) (string, error) {
	var changes []kadm.AlterConfig
	for key, value := range configs {
		changes = append(changes, kadm.AlterConfig{Name: key, Value: &value})
	}
	resp, err := c.Admin().AlterTopicConfigs(c.Context(), changes, topic)
	if err != nil {
		c.T.Fatal(err)
	}
	return resp[0].ErrMessage, resp[0].Err
}

func TestConfigsOfATieredTopicAreChecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := tiertest.Start(t, 1, nil)
		c.CreateTopic("t", 1, tiertest.Tiered())
		c.Produce("t", 0, 0, 3)
		c.Expect("t", 0, 0, 3)
		for want, configs := range map[string]tiertest.Props{
			"cleanup.policy":               {"cleanup.policy": "compact,delete"},
			"remote.log.delete.on.disable": {"remote.storage.enable": "false"},
			"local.retention.ms":           {"local.retention.ms": "-1"},
			"retention.bytes=5":            {"local.retention.bytes": "6", "retention.bytes": "5"},
			"remote.log.copy.disable":      {"remote.log.copy.disable": "true"},
		} {
			message, err := changeConfigs(c, "t", configs)
			if !errors.Is(err, kerr.InvalidConfig) || !strings.Contains(message, want) {
				t.Errorf("%v: got %v (%s), want INVALID_CONFIG that names %s", configs, err, message, want)
			}
		}
		off := tiertest.Props{"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}
		if message, err := changeConfigs(c, "t", off); err != nil {
			t.Errorf("switching off: %v: %s", err, message)
		}
	})
}

func TestTieringNeedsEveryBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		off := tiertest.Props{"remote.log.storage.system.enable": "false"}
		c := tiertest.New(t, 3, nil)
		last := c.Nodes[2]
		last.Props = maps.Clone(off)
		c.Start(c.Nodes...)
		c.CreateTopic("t", 1, nil)
		message, err := changeConfigs(c, "t", tiertest.Tiered())
		if !errors.Is(err, kerr.InvalidConfig) || !strings.Contains(message, "brokers [3]") {
			t.Fatalf("got %v (%s), want INVALID_CONFIG that names broker 3", err, message)
		}

		c.Stop(last)
		last.Props = nil
		c.Start(last)
		if message, err := changeConfigs(c, "t", tiertest.Tiered()); err != nil {
			t.Fatalf("%v: %s", err, message)
		}

		c.Stop(last)
		last.Props = off
		if err := last.Open(); err == nil || !strings.Contains(err.Error(), "remote.log.storage.system.enable=true") {
			t.Fatalf("a broker without tiered storage started in a cluster with a tiered topic: %v", err)
		}
	})
}

func TestLocalRetentionByTimeKeepsTheRemoteRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := tiertest.Start(t, 1, nil)
		configs := keptLocally()
		configs["local.retention.ms"] = "60000"
		c.CreateTopic("t", 1, configs)
		began := time.Now()
		c.Produce("t", 0, 0, 50)
		wait.Until(c.T, "local retention", func() bool { return c.Offset("t", 0, tiertest.EarliestLocal) > 0 })
		if took := time.Since(began); took < time.Minute {
			t.Errorf("local records were deleted after %v", took)
		}
		wait.Until(c.T, "the active segment", func() bool { return c.Offset("t", 0, tiertest.EarliestLocal) == 50 })
		c.Expect("t", 0, 0, 50)
	})
}

func TestTheCatalogCannotBeDestroyed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := tiertest.Start(t, 1, nil)
		c.CreateTopic("t", 1, tiertest.Tiered())
		c.Produce("t", 0, 0, 30)
		awaitUploadsTo(c, 0)
		adm := c.Admin()
		if _, err := adm.DeleteTopic(c.Context(), model.TierTopic); !errors.Is(err, kerr.InvalidTopicException) {
			t.Errorf("deleting it: %v", err)
		}
		added, err := adm.CreatePartitions(c.Context(), 1, model.TierTopic)
		if err != nil || !errors.Is(added.Error(), kerr.InvalidTopicException) {
			t.Errorf("adding a partition: %v, %v", err, added.Error())
		}
		expiring := tiertest.Props{"cleanup.policy": "compact,delete"}
		if _, err := changeConfigs(c, model.TierTopic, expiring); !errors.Is(err, kerr.InvalidConfig) {
			t.Errorf("letting its records expire: %v", err)
		}
	})
}

func TestRemoteRecordsStayReadableWithOneOfTwoReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		two := tiertest.Props{"offsets.topic.replication.factor": "2"}
		c := tiertest.Start(t, 3, two)
		c.CreateTopic("t", 8, tiertest.Tiered()) // one for each partition of the catalog
		for partition := range int32(8) {
			c.Produce("t", partition, 0, 30)
			wait.Until(c.T, "local retention", func() bool {
				return c.Offset("t", partition, tiertest.EarliestLocal) > 0
			})
		}
		c.Stop(c.Nodes[0])
		for partition := range int32(8) {
			c.Expect("t", partition, 0, 30)
		}
	})
}
