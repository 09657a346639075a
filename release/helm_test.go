//go:build linux

package main

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"
)

// This test checks the Helm chart settings that only real Kubernetes acts on. The tests that
// simulate Kubernetes assume these settings.
func TestChartObjects(t *testing.T) {
	renderTest(t)
	c := render(t, "")
	if c.set.PodManagementPolicy != "Parallel" || c.set.UpdateStrategy.Type != "RollingUpdate" ||
		c.budget.MaxUnavailable != 1 {
		t.Errorf("pods must start together and stop one at a time: %+v, %+v", c.set, c.budget)
	}
	contains(t, "the probe that paces drains", c.container().ReadinessProbe.HTTPGet.Path, "/readyz?check=restart")
	if s := c.services[c.set.ServiceName]; s.ClusterIP != "None" || !s.PublishNotReadyAddresses {
		t.Errorf("pods have no DNS names before they are ready: %+v", s)
	}
	for _, selector := range []labels{c.set.Selector.MatchLabels, c.budget.Selector.MatchLabels} {
		if len(selector) == 0 || !reflect.DeepEqual(selector, c.set.Template.Metadata.Labels) {
			t.Errorf("the selector %v does not match the pods' labels %v", selector, c.set.Template.Metadata.Labels)
		}
	}
	if reflect.DeepEqual(c.set.Template, render(t, "config: {num.partitions: 2}").set.Template) {
		t.Error("a changed configuration does not restart the pods")
	}
	if !reflect.DeepEqual(c.set.Template, render(t, "replicas: 4").set.Template) {
		t.Error("adding a broker restarts the pods")
	}
}

func TestChartGeneratesCredentials(t *testing.T) {
	renderTest(t)
	c := render(t)
	contains(t, "the node's properties", c.configMaps[c.name][c.name+"-0.properties"],
		"BROKER:SASL_SSL,CONTROLLER:SASL_SSL", "authorizer.class.name=")
	for _, volume := range c.set.Template.Spec.Volumes {
		c.contentOf(t, volume) // fails if the chart lacks the Secret
	}
	passwords := c.name + "-generated-passwords"
	if bytes.Equal(c.secret(t, passwords, "admin"), render(t).secret(t, passwords, "admin")) {
		t.Error("two releases have the same password")
	}
	if own := render(t, "tls: {secret: a}\nauth: {secret: b}"); len(own.secrets) > 0 {
		t.Errorf("the chart generates Secrets that the values replace: %v", slices.Collect(maps.Keys(own.secrets)))
	}
}

func TestChartWorkloadIdentity(t *testing.T) {
	renderTest(t)
	c := render(t, codeBlocks(t, "docs/users/cloud-storage.md", "Identity", "yaml")[0])
	const label = "azure.workload.identity/use"
	if c.set.Template.Metadata.Labels[label] != "true" || c.set.Selector.MatchLabels[label] != "" {
		t.Errorf("only the pods must have the label: %+v", c.set)
	}
	for values, want := range map[string]string{
		"podLabels: {app.kubernetes.io/name: a}":                      "selects the pods",
		"tieredStorage: {url: 'gs://events', credentialsSecret: key}": "only for S3",
	} {
		out, err := offlineHelm(t, []string{"template", "prod", chartDir}, values)
		contains(t, values, fmt.Sprint(out, err), want)
	}
}

// This test installs the Helm chart, upgrades it with a changed property and adds a broker,
// simulating the StatefulSet controller.
func TestChartCluster(t *testing.T) {
	slowReleaseTest(t)
	c := render(t, openValues)
	e := newEngine(t, c.hosts(4))
	pods := []*container{c.startPod(t, e, 0)}
	check(t, c.probe(e, pods[0], c.container().LivenessProbe))
	if c.probe(e, pods[0], c.container().ReadinessProbe) == nil {
		t.Fatal("a pod is ready without a quorum")
	}
	for i := 1; i < c.set.Replicas; i++ {
		pods = append(pods, c.startPod(t, e, i))
	}
	c.awaitReady(t, e, pods...)
	var seeds []string
	for _, host := range c.hosts(len(pods)) {
		seeds = append(seeds, fmt.Sprint(host, ":", c.port("broker")))
	}

	// A rolling update goes from the highest ordinal down and waits only for the readiness probe.
	const changed = openValues + "config: {log.retention.bytes: 10737418240}\n"
	c = render(t, changed)
	observer := e.client(t, seeds)
	slices.Reverse(pods)
	rollout{
		engine: e,
		seeds:  seeds,
		order:  pods,
		update: func(pod *container) { c.apply(t, pod) },
		gate: func(pod, _ *container) error {
			if err := c.probe(e, pod, c.container().ReadinessProbe); err != nil {
				return err
			}
			if err := inSync(t.Context(), observer, pod.id, "events", "backlog"); errors.Is(err, errOutOfSync) {
				t.Errorf("the pod is ready, but %v", err)
			} else if err != nil {
				return err
			}
			return nil
		},
	}.run(t)

	c = render(t, changed+"replicas: 4")
	pods = append(pods, c.startPod(t, e, 3))
	c.awaitReady(t, e, pods...)
	for _, pod := range pods {
		out := pod.mustExec(t, "", "/ottla", "config", "describe", "broker", fmt.Sprint(pod.id), "log.retention.bytes")
		contains(t, "the configuration after the upgrade", out, "log.retention.bytes\t10737418240\t")
	}
}

func TestChartSingleNode(t *testing.T) {
	slowReleaseTest(t)
	c := render(t, `
replicas: 1
controllers: 1
config: {num.partitions: "${env:PARTITIONS}", auto.create.topics.enable: false}
extraEnv: [{name: PARTITIONS, value: "5"}]
`)
	e := newEngine(t, append(c.hosts(1), "job"))
	pod := c.startPod(t, e, 0)
	c.awaitReady(t, e, pod)
	_, err := c.runJob(t, e.create(t, 1), "users") // with the generated passwords and certificate
	check(t, err)
	if httpGet(e.bridge, "http://"+pod.ip+":8080/metrics") == nil {
		t.Error("the metrics need no login")
	}
	contains(
		t,
		"the new topic",
		pod.mustExec(t, "", "/ottla", "topic", "create", "orders"),
		"5 partitions, replication factor 1",
	)
	contains(t, "the configuration",
		pod.mustExec(t, "", "/ottla", "config", "describe", "broker", "0", "auto.create.topics.enable"), "\tfalse\t")
	pod.mustExec(t, "an order\n", "/ottla", "produce", "orders")
	contains(t, "the topic", pod.mustExec(t, "", "/ottla", "consume", "orders", "--end"), "an order\n")
	stopCleanly(t, pod.process, pod.grace)
}
