//go:build linux

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"
)

const (
	chartDir  = "../deploy/helm/ottla"
	namespace = "streams"
)

// The types below hold the fields of Kubernetes objects that the test uses.
type (
	labels     map[string]string
	objectMeta struct {
		Name                string
		Labels, Annotations labels
	}
	probe struct {
		HTTPGet struct{ Path, Port string }
	}
	podContainer struct {
		Args []string
		Env  []struct {
			Name, Value string
			ValueFrom   struct{ FieldRef struct{ FieldPath string } }
		}
		Ports []struct {
			Name          string
			ContainerPort int
		}
		VolumeMounts                                []struct{ Name, MountPath string }
		StartupProbe, LivenessProbe, ReadinessProbe probe
	}
	podTemplate struct {
		Metadata objectMeta
		Spec     struct {
			TerminationGracePeriodSeconds int
			SecurityContext               struct{ RunAsUser, RunAsGroup, FSGroup uint32 }
			Containers                    []podContainer
			Volumes                       []struct {
				Name      string
				ConfigMap struct{ Name string }
			}
		}
	}
	statefulSet struct {
		ServiceName, PodManagementPolicy string
		Replicas                         int
		UpdateStrategy                   struct{ Type string }
		Selector                         struct{ MatchLabels labels }
		Template                         podTemplate
		VolumeClaimTemplates             []struct{ Metadata objectMeta }
	}
	service struct {
		ClusterIP                string
		PublishNotReadyAddresses bool
		Selector                 labels
		Ports                    []struct {
			Port       int
			TargetPort string
		}
	}
	disruptionBudget struct {
		MaxUnavailable int
		Selector       struct{ MatchLabels labels }
	}
)

// A chart holds the Kubernetes objects that `helm template` renders from Ottla's Helm chart.
type chart struct {
	name       string // name of the StatefulSet
	set        statefulSet
	budget     disruptionBudget
	services   map[string]service
	configMaps map[string]map[string]string
}

func helm(t *testing.T, values string, args ...string) (string, error) {
	t.Helper()
	dir := t.TempDir()
	check(t, files{"values.yaml": []byte(values)}.write(dir))
	return run(".", []string{"KUBECONFIG=" + filepath.Join(dir, "none")}, tool(t, "helm", "kubernetes-helm=4"),
		append(args, chartDir, "--namespace", namespace, "--values", filepath.Join(dir, "values.yaml"))...)
}

// render lints and renders the chart.
func render(t *testing.T, values string) *chart {
	t.Helper()
	if out, err := helm(t, values, "lint", "--strict"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	out, err := helm(t, values, "template", "prod")
	check(t, err)
	c := &chart{services: map[string]service{}, configMaps: map[string]map[string]string{}}
	for dec := yaml.NewDecoder(strings.NewReader(out)); ; {
		var document any
		err := dec.Decode(&document)
		if errors.Is(err, io.EOF) {
			return c
		}
		check(t, err)
		var object struct {
			Kind     string
			Metadata objectMeta
			Data     map[string]string
			Spec     json.RawMessage
		}
		text, err := json.Marshal(document)
		check(t, errors.Join(err, json.Unmarshal(text, &object)))
		name := object.Metadata.Name
		switch object.Kind {
		case "StatefulSet":
			c.name = name
			check(t, json.Unmarshal(object.Spec, &c.set))
		case "PodDisruptionBudget":
			check(t, json.Unmarshal(object.Spec, &c.budget))
		case "Service":
			var s service
			check(t, json.Unmarshal(object.Spec, &s))
			c.services[name] = s
		case "ConfigMap":
			c.configMaps[name] = object.Data
		default:
			t.Fatalf("unexpected kind %q", object.Kind)
		}
	}
}

func (c *chart) container() podContainer { return c.set.Template.Spec.Containers[0] }

func (c *chart) port(name string) int {
	for _, p := range c.container().Ports {
		if p.Name == name {
			return p.ContainerPort
		}
	}
	return 0
}

// hosts returns the DNS names that Kubernetes gives the first n pods.
func (c *chart) hosts(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("%s-%d.%s.%s.svc.cluster.local", c.name, i, c.set.ServiceName, namespace))
	}
	return names
}

// apply configures a simulated pod as the kubelet would, with its user, environment, arguments and
// volumes.
func (c *chart) apply(t *testing.T, pod *container) {
	t.Helper()
	spec := c.set.Template.Spec
	security := c.set.Template.Spec.SecurityContext
	pod.user.Uid = security.RunAsUser
	pod.user.Gid = security.RunAsGroup
	pod.user.Groups = []uint32{security.FSGroup}
	pod.grace = time.Duration(spec.TerminationGracePeriodSeconds) * time.Second
	pod.env = nil
	pod.args = slices.Clone(c.container().Args)
	for _, v := range c.container().Env {
		if v.ValueFrom.FieldRef.FieldPath == "metadata.name" {
			v.Value = fmt.Sprint(c.name, "-", pod.id)
		}
		pod.env = append(pod.env, v.Name+"="+v.Value)
		for i := range pod.args {
			pod.args[i] = strings.ReplaceAll(pod.args[i], "$("+v.Name+")", v.Value)
		}
	}
	for _, mount := range c.container().VolumeMounts {
		dir := filepath.Join(pod.root, mount.MountPath)
		if mount.Name == c.set.VolumeClaimTemplates[0].Metadata.Name {
			check(t, os.MkdirAll(filepath.Join(dir, "lost+found"), 0o700)) // a new ext4 volume contains this directory
			check(t, errors.Join(os.Chown(dir, 0, int(security.FSGroup)), os.Chmod(dir, 0o775|os.ModeSetgid)))
		}
		for _, volume := range spec.Volumes {
			for name, text := range c.configMaps[volume.ConfigMap.Name] {
				if volume.Name == mount.Name {
					check(t, files{path.Join(mount.MountPath, name): []byte(text)}.write(pod.root))
				}
			}
		}
	}
}

// startPod creates a pod and waits for its startup probe.
func (c *chart) startPod(t *testing.T, e *engine, ordinal int) *container {
	t.Helper()
	pod := e.create(t, ordinal)
	pod.id = int32(ordinal)
	c.apply(t, pod)
	pod.run(t)
	pod.process.await(t, "the startup probe", func() error { return c.probe(e, pod, c.container().StartupProbe) })
	return pod
}

func (c *chart) probe(e *engine, pod *container, p probe) error {
	return httpGet(e.bridge, fmt.Sprintf("http://%s:%d%s", pod.ip, c.port(p.HTTPGet.Port), p.HTTPGet.Path))
}

func (c *chart) awaitReady(t *testing.T, e *engine, pods ...*container) {
	t.Helper()
	for _, pod := range pods {
		pod.process.await(t, "the readiness probe", func() error {
			return c.probe(e, pod, c.container().ReadinessProbe)
		})
	}
}

// This test checks the Helm chart settings that only real Kubernetes acts on. The tests that
// simulate Kubernetes assume these settings.
func TestChartObjects(t *testing.T) {
	slowReleaseTest(t)
	c := render(t, "")
	if c.set.PodManagementPolicy != "Parallel" || c.set.UpdateStrategy.Type != "RollingUpdate" ||
		c.budget.MaxUnavailable != 1 {
		t.Errorf("pods must start together and stop one at a time: %+v, %+v", c.set, c.budget)
	}
	if s := c.services[c.set.ServiceName]; s.ClusterIP != "None" || !s.PublishNotReadyAddresses {
		t.Errorf("pods have no DNS names before they are ready: %+v", s)
	}
	selectors := []labels{c.set.Selector.MatchLabels, c.budget.Selector.MatchLabels}
	for name, s := range c.services {
		selectors = append(selectors, s.Selector)
		for _, p := range s.Ports {
			if c.port(p.TargetPort) != p.Port {
				t.Errorf("service %s: the container has no port %+v", name, p)
			}
		}
	}
	for _, selector := range selectors {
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
	for values, want := range map[string]string{
		"replicas: 2": "controllers (3) exceeds replicas (2)",
		"config: {log.flush.interval.messages: 9223372036854775807}": "put the number in quotes",
		"config: {log: {retention: {hours: 72}}}":                    "escape the dots",
		"image: {tag: ''}":                  "tag",
		"image: {repository: /ottla}":       "repository",
		"storage: {size: 10GB}":             "size",
		"resources: {limit: {memory: 4Gi}}": "limit",
		"replica: 5":                        "replica",
		"config: {node.id: 7}":              "config.node.id cannot be set",
		"config: {log.dirs: /other}":        "config.log.dirs cannot be set",
	} {
		if _, err := helm(t, values, "template", "prod"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", values, err, want)
		}
	}
}

// This test installs the Helm chart, upgrades it with a changed property and adds a broker,
// simulating the StatefulSet controller.
func TestChartCluster(t *testing.T) {
	slowReleaseTest(t)
	c := render(t, "")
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
	const changed = "config: {log.retention.bytes: 10737418240}\n"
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
	e := newEngine(t, c.hosts(1))
	pod := c.startPod(t, e, 0)
	c.awaitReady(t, e, pod)
	contains(
		t,
		"the new topic",
		pod.mustExec(t, "", "/ottla", "topic", "create", "orders"),
		"5 partitions, replication factor 1",
	)
	contains(
		t,
		"the configuration",
		pod.mustExec(t, "", "/ottla", "config", "describe", "broker", "0", "auto.create.topics.enable"),
		"\tfalse\t",
	)
	pod.mustExec(t, "an order\n", "/ottla", "produce", "orders")
	contains(t, "the topic", pod.mustExec(t, "", "/ottla", "consume", "orders", "--end"), "an order\n")
	pod.process.stop(t, pod.grace)
}
