package kafkanames_test

import (
	"fmt"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

type props = memcluster.Props

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// cluster has the controllers 1 to 3 and the brokers 4 to 6, each with the log directories /a and /b.
type cluster struct{ *tiertest.Cluster }

func start(t *testing.T, extra props) cluster {
	c := memcluster.New(t, 0, extra)
	c.Defaults["default.replication.factor"] = "3"
	c.Defaults["offsets.topic.num.partitions"] = "1"
	for id := int32(1); id <= 3; id++ {
		c.Add(id, memcluster.Controller)
	}
	for id := int32(4); id <= 6; id++ {
		c.Add(id, memcluster.Broker).Props = props{"log.dirs": "/a,/b", "metadata.log.dir": "/metadata"}
	}
	c.Props["controller.quorum.voters"] = c.Voters()
	c.Start(c.Nodes...)
	return cluster{&tiertest.Cluster{Cluster: c}}
}

// assign moves partition 0 of a topic to brokers. It does not wait for the move.
func (c cluster) assign(topic string, brokers ...int32) {
	c.T.Helper()
	var req kadm.AlterPartitionAssignmentsReq
	req.Assign(topic, 0, brokers)
	resp, err := c.Admin().AlterPartitionAssignments(c.Context(), req)
	check(c.T, err)
	check(c.T, resp.Error())
}

// createOn creates a topic with one partition on the given brokers.
func (c cluster) createOn(topic string, configs props, brokers ...int32) {
	c.T.Helper()
	c.CreateTopic(topic, 1, configs)
	c.assign(topic, brokers...)
	for _, n := range c.Nodes {
		wait.Until(c.T, "the replicas", func() bool { return len(n.ISR(topic, 0)) == len(brokers) })
	}
}

// A sample is a line of a node's /metrics.
type sample struct {
	node   int32
	name   string
	labels string // without braces
	value  float64
}

// scrape returns the samples with Kafka's names of all running nodes.
func (c cluster) scrape() (all []sample) {
	c.T.Helper()
	for _, n := range c.Nodes {
		if n.Node == nil {
			continue
		}
		page := httptest.NewRecorder()
		n.Metrics().Handler().ServeHTTP(page, httptest.NewRequest("GET", "/metrics", nil))
		parser := expfmt.NewTextParser(model.LegacyValidation)
		_, err := parser.TextToMetricFamilies(strings.NewReader(page.Body.String()))
		check(c.T, err)
		for line := range strings.Lines(page.Body.String()) {
			if !strings.HasPrefix(line, "kafka_") {
				continue
			}
			series, number, _ := strings.Cut(strings.TrimSpace(line), " ")
			name, labels, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
			value, err := strconv.ParseFloat(number, 64)
			check(c.T, err)
			all = append(all, sample{node: n.ID, name: name, labels: labels, value: value})
		}
	}
	return all
}

// values returns the values of a series on the nodes that serve it, in ascending order.
func values(all []sample, series string) (found []float64) {
	name, labels, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
	for _, s := range all {
		if s.name == name && s.labels == labels {
			found = append(found, s.value)
		}
	}
	slices.Sort(found)
	return found
}

// await waits until one scrape has the wanted values of each series.
func (c cluster) await(want map[string][]float64) {
	c.T.Helper()
	wait.For(c.T, "the metrics", func() error {
		all := c.scrape()
		for series, wanted := range want {
			if got := values(all, series); !slices.Equal(got, wanted) {
				return fmt.Errorf("%s is %v, want %v", series, got, wanted)
			}
		}
		return nil
	})
}
