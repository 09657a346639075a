package kafkanames_test

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/node/kafkanames"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/test/wait"
)

const (
	underReplicated = "kafka_server_replicamanager_underreplicatedpartitions"
	underMinISR     = "kafka_server_replicamanager_underminisrpartitioncount"
	offlineDirs     = "kafka_log_logmanager_offlinelogdirectorycount"
	active          = "kafka_controller_kafkacontroller_activecontrollercount"
	offline         = "kafka_controller_kafkacontroller_offlinepartitionscount"
)

func TestEachRoleServesTheNamesOfItsAlertsByDefault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := start(t, nil)
		c.createOn("t", nil, 4)
		got := map[string][]int32{}
		for _, s := range c.scrape() {
			got[s.name] = append(got[s.name], s.node)
		}
		controllers := []int32{1, 2, 3}
		brokers := []int32{4, 5, 6}
		want := map[string][]int32{
			underReplicated: brokers,
			underMinISR:     brokers,
			offlineDirs:     brokers,
			active:          controllers,
			offline:         controllers,
		}
		if !maps.EqualFunc(got, want, slices.Equal) {
			t.Errorf("the nodes serve %v, want %v", got, want)
		}
		c.await(map[string][]float64{active: {0, 0, 1}, offline: {0, 0, 0}})

		c.Stop(c.Node(6))
		c.assign("t", 4, 6) // cannot finish
		wait.Until(t, "the move", func() bool {
			topic, _ := c.Node(4).Image().Topic("t")
			partition, _ := topic.Partition(0)
			return len(partition.Adding) > 0
		})
		c.await(map[string][]float64{underReplicated: {0, 0}})
		c.Stop(c.Node(4))
		c.await(map[string][]float64{offline: {1, 1, 1}})
	})
}

// busy starts a cluster in which 10 records were written to the topic t, of which the group g has read 4.
func busy(t *testing.T, extra props) cluster {
	c := start(t, extra)
	c.createOn("t", props{"min.insync.replicas": "2"}, 4, 5)
	c.Produce("t", 0, 0, 10)
	var offsets kadm.Offsets
	offsets.AddOffset("t", 0, 4, -1)
	check(t, c.Admin().CommitAllOffsets(c.Context(), "g", offsets))
	return c
}

func TestDashboardsGetKafkasFigures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := busy(t, props{"ottla.metrics.kafka.names": "all"})
		const (
			partition = `{topic="t",partition="0"}`
			commit    = `{consumergroup="g",topic="t",partition="0"}`
			messages  = "kafka_server_brokertopicmetrics_messagesin"
		)
		c.await(map[string][]float64{
			messages + `_total{topic="t"}`:                      {0, 0, 10},
			messages + `persec_total{topic="t"}`:                {0, 0, 10},
			messages + `persec{topic="t"}`:                      {0, 0, 10},
			"kafka_cluster_partition_replicascount" + partition: {0, 2},
			"kafka_cluster_partition_atminisr" + partition:      {0, 1},
			"kafka_cluster_partition_underminisr" + partition:   {0, 0},
			"kafka_brokers": {3},
			`kafka_broker_info{id="4",address="n4:9092"}`:                  {1},
			`kafka_topic_partitions{topic="t"}`:                            {1},
			"kafka_topic_partition_replicas" + partition:                   {2},
			"kafka_topic_partition_in_sync_replica" + partition:            {2},
			"kafka_topic_partition_under_replicated_partition" + partition: {0},
			"kafka_topic_partition_current_offset" + partition:             {10},
			"kafka_topic_partition_oldest_offset" + partition:              {0},
			"kafka_consumergroup_current_offset" + commit:                  {4},
			"kafka_consumergroup_lag" + commit:                             {6},

			"kafka_server_kafkaserver_brokerstate": {3, 3, 3},
		})
		_, _ = c.Admin().DeleteTopics(c.Context(), "unknown") // errors have a series once there is one
		all := c.scrape()
		if ofAllTopics := values(all, messages+"_total"); len(ofAllTopics) != 3 || ofAllTopics[2] < 10 {
			t.Errorf("the sums over all topics are %v", ofAllTopics)
		}
		if len(values(all, `kafka_network_requestmetrics_requests_total{request="InitProducerId"}`)) == 0 {
			t.Error("no node counts InitProducerId with Kafka's spelling")
		}

		c.Stop(c.Node(5))
		c.await(map[string][]float64{
			"kafka_cluster_partition_underminisr" + partition:              {1},
			"kafka_topic_partition_under_replicated_partition" + partition: {1},
			"kafka_brokers": {2},
			"kafka_topic_partition_leader" + partition: {4},
		})
		checkManual(t, all)
	})
}

func TestExportersFiguresOfAGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := start(t, props{"ottla.metrics.kafka.names": "all", "ottla.metrics.series": "2"})
		c.CreateTopic("t", 3, nil)
		var offsets kadm.Offsets
		for partition := range int32(3) {
			c.Produce("t", partition, 0, 10)
			offsets.AddOffset("t", partition, 4, -1)
		}
		check(t, c.Admin().CommitAllOffsets(c.Context(), "g", offsets))
		const members = `kafka_consumergroup_members{consumergroup="g"}`
		c.await(map[string][]float64{
			`kafka_consumergroup_current_offset_sum{consumergroup="g",topic="t"}`: {12},
			`kafka_consumergroup_lag_sum{consumergroup="g",topic="t"}`:            {18},
			`kafka_topic_partition_leader{topic="(other)",partition="(other)"}`:   nil,
			members: {0},
		})
	})
}

func TestMembersBeyondTheSeriesLimitHaveOneSum(t *testing.T) {
	own := metric.New()
	collector := own.NewCollector()
	members := collector.Gauge("ottla_group_members", "Members.", "group")
	collector.Register(func(s metric.Scrape) {
		members(s, 5, "g")
		members(s, 2, metric.Other)
	})
	families, err := own.Gather()
	check(t, err)
	got := map[string]float64{}
	for _, family := range kafkanames.New("all", 1).Derive(families) {
		for _, m := range family.Metric {
			got[m.Label[0].GetValue()] = m.GetGauge().GetValue()
		}
	}
	if !maps.Equal(got, map[string]float64{"g": 5, metric.Other: 2}) {
		t.Errorf("the members are %v", got)
	}
}

// checkManual checks that the manual lists exactly the names that are served.
func checkManual(t *testing.T, all []sample) {
	page, err := os.ReadFile("../../../docs/users/metrics.md")
	check(t, err)
	listed := map[string]bool{}
	for _, match := range regexp.MustCompile("(?m)(?:^\\| |, )`(kafka_[a-z_]+)").FindAllSubmatch(page, -1) {
		listed[string(match[1])] = true
	}
	served := map[string]bool{}
	for _, s := range all {
		if !strings.Contains(s.name, "persec") {
			served[s.name] = true
		}
	}
	if !maps.Equal(listed, served) {
		t.Errorf("the manual lists\n%q\nand the nodes serve\n%q",
			slices.Sorted(maps.Keys(listed)), slices.Sorted(maps.Keys(served)))
	}
}

func TestSumsStayRightBeyondTheSeriesLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := start(t, props{"ottla.metrics.kafka.names": "broker", "ottla.metrics.series": "2"})
		c.CreateTopic("t", 9, nil)
		var series, replicas float64
		for _, s := range c.scrape() {
			if s.name == "kafka_cluster_partition_replicascount" {
				series++
				replicas += s.value
			}
			if strings.HasPrefix(s.name, "kafka_topic_") {
				t.Errorf("%s would be doubled beside kafka_exporter", s.name)
			}
		}
		if series != 3*(2+1) || replicas != 9*3 {
			t.Errorf("%v series count %v replicas", series, replicas)
		}
	})
}

func TestLatencyIsThatOfRecentRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own := metric.New()
		seconds := own.Histogram("ottla_request_seconds", "Latency.", []float64{.01, 1, 2}, "listener", "api")
		names := kafkanames.New("broker", 1)
		medians := func() map[string]float64 {
			families, err := own.Gather()
			check(t, err)
			found := map[string]float64{}
			for _, family := range names.Derive(families) {
				for _, m := range family.Metric {
					if m.Label[1].GetValue() == "0.50" {
						found[m.Label[0].GetValue()] = m.GetGauge().GetValue()
					}
				}
			}
			return found
		}
		for range 100 {
			seconds.WithLabelValues("A", "Produce").Observe(.001)
			seconds.WithLabelValues("A", "Fetch").Observe(.001)
		}
		if got := medians(); !maps.Equal(got, map[string]float64{"Produce": 5, "Fetch": 5, "FetchConsumer": 5}) {
			t.Errorf("at first: %v", got)
		}
		<-time.After(10 * time.Minute)
		seconds.WithLabelValues("B", "Produce").Observe(1.2)
		if got := medians(); !maps.Equal(got, map[string]float64{"Produce": 1500}) {
			t.Errorf("later: %v", got)
		}
	})
}
