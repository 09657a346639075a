package kafkanames_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

// An outage brings a cluster into a state in which exactly some alerts fire.
type outage struct {
	name   string
	cause  func(cluster)
	firing []string
}

func outages() []outage {
	return []outage{
		{name: "healthy", cause: func(cluster) {}},
		{
			name:   "one of three replicas is down",
			cause:  func(c cluster) { c.Node(6).Kill() },
			firing: []string{"UnderReplicatedPartitions"},
		},
		{
			name:   "two of three replicas are down",
			cause:  func(c cluster) { c.Stop(c.Node(5), c.Node(6)) },
			firing: []string{"UnderReplicatedPartitions", "UnderMinIsrPartitionCount"},
		},
		{
			name:   "all replicas are down",
			cause:  func(c cluster) { c.Stop(c.Node(4), c.Node(5), c.Node(6)) },
			firing: []string{"OfflinePartitions"},
		},
		{
			name:   "the controllers have no majority",
			cause:  func(c cluster) { c.Stop(c.Node(1), c.Node(2)) },
			firing: []string{"AbnormalControllerState"},
		},
		{
			name: "a disk has failed",
			cause: func(c cluster) {
				c.Node(6).Faults().Add(vfs.Rule{Kind: vfs.OpWrite, Path: "/*/t-0/*.log", Err: syscall.EIO})
				check(c.T, c.Client().ProduceSync(c.Context(), &kgo.Record{Topic: "t"}).FirstErr())
			},
			firing: []string{"OfflineLogDirectoryCount", "UnderReplicatedPartitions"},
		},
	}
}

func TestKafkasAlertsFire(t *testing.T) {
	suite.Slow(t)
	promtool := testbed.Promtool(t)
	rules, err := filepath.Abs("testdata/alerts.yml")
	check(t, err)
	for _, o := range outages() {
		t.Run(o.name, func(t *testing.T) {
			var scraped []sample
			synctest.Test(t, func(t *testing.T) {
				c := start(t, nil)
				c.CreateTopic("t", 1, props{"min.insync.replicas": "2"})
				c.Produce("t", 0, 0, 1)
				o.cause(c)
				<-time.After(time.Minute)
				scraped = c.scrape()
			})
			file := filepath.Join(t.TempDir(), "test.yml")
			check(t, os.WriteFile(file, ruleTest(t, rules, scraped, o.firing), 0o600))
			testbed.Run(t, exec.Command(promtool, "test", "rules", file))
		})
	}
}

// ruleTest returns the input of promtool for samples that last a minute, and the alerts that must then fire.
func ruleTest(t *testing.T, rules string, scraped []sample, firing []string) []byte {
	type object = map[string]any
	var input []object
	for _, s := range scraped {
		labels := fmt.Sprintf(`namespace="streams",strimzi_io_name="prod-kafka",pod="prod-%d",%s`, s.node, s.labels)
		input = append(input, object{
			"series": s.name + "{" + strings.TrimSuffix(labels, ",") + "}",
			"values": fmt.Sprintf("%v+0x6", s.value),
		})
	}
	expected := []object{}
	for _, alert := range firing {
		expected = append(expected, object{"labels": fmt.Sprintf("{alertname=%q}", alert), "value": 1})
	}
	query := object{
		"expr":        `group by (alertname) (ALERTS{alertstate="firing"})`,
		"eval_time":   "1m",
		"exp_samples": expected,
	}
	text, err := json.Marshal(object{ // JSON is YAML
		"rule_files":          []string{rules},
		"evaluation_interval": "10s",
		"tests": []object{
			{"interval": "10s", "input_series": input, "promql_expr_test": []object{query}},
		},
	})
	check(t, err)
	return text
}
