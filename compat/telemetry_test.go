package compat_test

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// Java's consumer pushes the metrics that a subscription names (KIP-714), and the broker exports them.
func TestJavaClientPushesItsMetrics(t *testing.T) {
	fullOnly(t)
	b := newBrokerOf(t, "ottla")
	b.createTopic(t, "watched", 1)
	output(t, testbed.CoreOttla(t), "config", "set", "client-metrics", "lag",
		"metrics=org.apache.kafka.consumer.fetch.manager.", "interval.ms=200", "-b", b.Addr)
	consumer := append(
		kafkaTool(t, "consumer.ConsoleConsumer").process(t),
		"--bootstrap-server", b.Addr,
		"--topic", "watched",
		"--command-property", "enable.metrics.push=true",
	)
	launch(t, consumer[0], consumer[1:]...)
	url := regexp.MustCompile(`http://\S+/metrics`).FindString(b.Output())
	want := regexp.MustCompile(
		`(?m)^ottla_client_metric_total\{client_id="console-consumer",client_instance_id="\S+",labels="",` +
			`metric="org.apache.kafka.consumer.fetch.manager.fetch.total"\} [1-9]`)
	wait.For(t, "the client's metrics", func() error {
		resp, err := http.Get(url)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		page, _ := io.ReadAll(resp.Body)
		if strings.Contains(string(page), "consumer.coordinator.") {
			t.Fatal("a metric that no subscription names is exported")
		}
		if !want.Match(page) {
			return fmt.Errorf("the client's fetch counter is not among %q",
				regexp.MustCompile(`ottla_client_metric.*`).FindAll(page, 40))
		}
		return nil
	})
}
