package restore_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/tier/restore"
)

const (
	urlKey     = string(config.OttlaTierURL)
	tieringKey = string(config.RemoteLogStorageSystemEnable)
	// Every s3:// URL names the cluster's Store in memory.
	productionURL = "s3://production"
)

// withoutStore removes the store from the properties of a cluster that has not started.
func withoutStore(c *tiertest.Cluster) *tiertest.Cluster {
	delete(c.Defaults, urlKey)
	delete(c.Defaults, tieringKey)
	return c
}

func startWithoutStore(t *testing.T, n int) *tiertest.Cluster {
	c := withoutStore(tiertest.New(t, n, nil))
	c.Start(c.Nodes...)
	return c
}

// setStore sets the cluster's URL, or that of the given brokers. An empty URL deletes the config.
func setStore(c *tiertest.Cluster, url string, brokers ...int32) error {
	change := kadm.AlterConfig{Name: urlKey, Value: &url}
	if url == "" {
		change = kadm.AlterConfig{Name: urlKey, Op: kadm.DeleteConfig}
	}
	resp := must(c.Admin().AlterBrokerConfigs(c.Context(), []kadm.AlterConfig{change}, brokers...))[0]
	if resp.Err != nil {
		return fmt.Errorf("%w: %s", resp.Err, resp.ErrMessage)
	}
	return nil
}

func tryBackup(c *tiertest.Cluster) error {
	_, err := backupop.Run(c.Context(), c.Client(), nil)
	return err
}

func tryTieredTopic(c *tiertest.Cluster) error {
	configs := map[string]*string{"remote.storage.enable": new("true")}
	resp, err := c.Admin().CreateTopic(c.Context(), 1, -1, configs, "tried")
	if err != nil {
		return fmt.Errorf("%w: %s", err, resp.ErrMessage)
	}
	return nil
}

// fillTiered creates the tiered topic t with 100 records, most of which are only in the store.
func fillTiered(c *tiertest.Cluster) {
	c.CreateTopic("t", 1, tiertest.Tiered())
	c.Produce("t", 0, 0, 100)
	wait.Until(c.T, "uploads", func() bool { return c.Offset("t", 0, tiertest.EarliestLocal) > 70 })
}

func hasStoreMetrics(n *memcluster.Node) bool {
	for _, family := range must(n.Metrics().Gather()) {
		if family.GetName() == "ottla_backups_total" {
			return true
		}
	}
	return false
}

func TestStoreSetOnARunningClusterServesBackupsAndTiering(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWithoutStore(t, 3)
		wantError(t, tryBackup(c), "ottla config set cluster ottla.tier.url=")
		wantError(t, tryTieredTopic(c), "ottla config set cluster ottla.tier.url=")
		if slices.ContainsFunc(c.Nodes, hasStoreMetrics) {
			t.Error("a node without a store has built its components")
		}

		check(t, setStore(c, productionURL))
		backUp(c)
		fillTiered(c)
		c.Stop(c.Nodes...)
		c.Start(c.Nodes...)
		c.Expect("t", 0, 0, 100)
		backUp(c)
		for _, n := range c.Nodes {
			if !hasStoreMetrics(n) {
				t.Errorf("node %d lacks the metrics of backups", n.ID)
			}
		}
	})
}

func TestStoreIsChangedAndRemovedWhileNothingIsTiered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWithoutStore(t, 1)
		c.CreateTopic("t", 1, nil)
		c.Produce("t", 0, 0, 10)
		check(t, setStore(c, productionURL))
		first := must(backupop.Run(c.Context(), c.Client(), nil))
		objects := c.ObjectKeys()

		check(t, setStore(c, "file:///second"))
		second := must(backupop.Run(c.Context(), c.Client(), nil))
		if first.NewBytes == 0 || second.NewBytes != first.NewBytes {
			t.Errorf("the first point in each store has %d and %d new bytes", first.NewBytes, second.NewBytes)
		}
		if now := c.ObjectKeys(); !slices.Equal(now, objects) {
			t.Errorf("the old store has changed from %q to %q", objects, now)
		}

		check(t, setStore(c, ""))
		wantError(t, tryBackup(c), "backups require ottla.tier.url")
		if hasStoreMetrics(c.Nodes[0]) {
			t.Error("the metrics of the removed store remain")
		}
	})
}

func TestStoreWithTieredSegmentsStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWithoutStore(t, 1)
		check(t, setStore(c, productionURL))
		fillTiered(c)
		check(t, setStore(c, productionURL))
		for _, url := range []string{"", "s3://other"} {
			wantError(t, setStore(c, url), `tiered topics, such as ["t"]`)
			wantError(t, setStoreAtController(c, url), `tiered topics, such as ["t"]`)
		}
		c.Expect("t", 0, 0, 100)

		must(c.Admin().DeleteTopic(c.Context(), "t"))
		wantError(t, setStore(c, ""), "can still be undeleted")
		time.Sleep(2 * time.Hour) // of the bubble's time, past the period for undeletion
		check(t, setStore(c, ""))
	})
}

// setStoreAtController is like setStore, but bypasses the checks of a broker.
func setStoreAtController(c *tiertest.Cluster, url string) error {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeBroker,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: urlKey, Value: &url}},
	}}
	resp := must(c.Running().Do(c.Context(), req)).(*kmsg.IncrementalAlterConfigsResponse)
	if r := resp.Resources[0]; r.ErrorCode != 0 {
		return fmt.Errorf("error %d: %s", r.ErrorCode, *r.ErrorMessage)
	}
	return nil
}

func TestUnusableStoreIsRejectedWhenItIsSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWithoutStore(t, 1)
		for url, want := range map[string]string{
			"backups":                              "invalid store URL",
			"file://backups":                       "absolute path",
			"file:///missing/parent":               "create or mount it",
			"file:///${env:STORE}":                 "config provider",
			"file://" + memcluster.DataDir:         "inside the log directory",
			"file://" + memcluster.DataDir + "/in": "inside the log directory",
		} {
			wantError(t, setStore(c, url), want)
		}
		wantError(t, setStoreAtController(c, "backups"), "invalid store URL")
		wantError(t, setStore(c, productionURL, 1), "set it cluster-wide")
		up := c.Store.Down()
		wantError(t, setStore(c, productionURL), "broker 1 cannot use "+productionURL)
		up()
		if store := controller.ClusterStore(c.Running().Image()); store.URL != "" {
			t.Errorf("the cluster has the store %+v", store)
		}
		check(t, setStore(c, "file://"+memcluster.DataDir+"-backups"))
	})
}

func TestBrokerReportsAStoreInsideItsLogDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWithoutStore(t, 1)
		check(t, setStoreAtController(c, "file://"+memcluster.DataDir+"/in"))
		wait.Until(t, "the condition", func() bool {
			req := kmsg.NewPtrDescribeLogDirsRequest()
			req.UnknownTags.Set(ottlatag.Conditions, []byte(feature.OfNode))
			var report []byte
			resp := must(req.RequestWith(c.Context(), c.Client().Broker(1)))
			resp.UnknownTags.Each(func(_ uint32, value []byte) { report = value })
			return strings.Contains(string(report), "inside the log directory")
		})
		wantError(t, tryBackup(c), "backups require ottla.tier.url")
	})
}

func TestPropertiesTakePrecedenceOverTheClusterStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWithoutStore(t, 1)
		n := c.Nodes[0]
		restartWith := func(props tiertest.Props) {
			c.Stop(n)
			n.Props = props
			c.Start(n)
		}
		check(t, setStore(c, productionURL))
		restartWith(tiertest.Props{tieringKey: "false"})
		backUp(c)
		wantError(t, tryTieredTopic(c), "Tiered storage is disabled on brokers [1]")

		objects := c.ObjectKeys()
		restartWith(tiertest.Props{urlKey: "file:///own"})
		backUp(c)
		if now := c.ObjectKeys(); !slices.Equal(now, objects) {
			t.Errorf("the cluster's store has changed from %q to %q", objects, now)
		}
		wantError(t, setStore(c, "s3://other"), "brokers [1] would ignore")
		check(t, setStore(c, ""))
	})
}

func TestRestoredClusterUsesTheStoreThatItWasRestoredFrom(t *testing.T) {
	copied := objstore.Location{URL: "s3://copy", Region: "eu-west-1"}
	for name, x := range map[string]struct {
		props   tiertest.Props
		noStore bool
		want    config.Store
	}{
		"from a copy":     {want: config.Store(copied)},
		"rehearsal":       {noStore: true},
		"own store stays": {props: tiertest.Props{urlKey: "file:///own"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				old := startWithoutStore(t, 1)
				check(t, setStore(old, productionURL))
				fillTiered(old)
				backUp(old)

				c := withoutStore(replace(old, 3, maps.Clone(x.props)))
				revive(c, func(r *restore.Request) {
					r.SameStore = false
					r.Location = copied
					r.NoStore = x.noStore
				})
				if got := controller.ClusterStore(c.Running().Image()); got != x.want {
					t.Fatalf("the new cluster has the store %+v, want %+v", got, x.want)
				}
				c.Expect("t", 0, 0, 100)
				inPlace := c.Offset("t", 0, tiertest.EarliestLocal) > 0
				if inPlace != (x.want.URL != "") {
					t.Errorf("the tiered records have stayed in the store: %v", inPlace)
				}
				if inPlace {
					check(t, c.Client().ProduceSync(c.Context(), &kgo.Record{Topic: "t"}).FirstErr())
					backUp(c)
				}
			})
		})
	}
}
