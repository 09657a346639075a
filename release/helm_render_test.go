//go:build linux

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

const (
	chartDir  = "../deploy/helm/ottla"
	namespace = "streams"

	// openValues turn off TLS and passwords.
	openValues = "auth: {enabled: false}\n"
)

// The types below hold the fields of Kubernetes objects that the tests use.
type (
	labels     map[string]string
	objectMeta struct {
		Name                string
		Labels, Annotations labels
	}
	probe struct {
		HTTPGet struct{ Path, Port string }
	}
	envVar struct {
		Name, Value string
		ValueFrom   struct {
			FieldRef     struct{ FieldPath string }
			SecretKeyRef struct{ Name, Key string }
		}
	}
	podContainer struct {
		Image         string
		Command, Args []string
		Env           []envVar
		Resources     struct{ Requests labels }
		Ports         []struct {
			Name          string
			ContainerPort int
		}
		VolumeMounts                                []struct{ Name, MountPath string }
		StartupProbe, LivenessProbe, ReadinessProbe probe
	}
	podVolume struct {
		Name      string
		ConfigMap struct{ Name string }
		EmptyDir  *struct{}
		Secret    struct {
			SecretName string
			Items      []struct{ Key, Path string }
		}
		PersistentVolumeClaim struct{ ClaimName string }
	}
	podTemplate struct {
		Metadata objectMeta
		Spec     struct {
			RestartPolicy                 string
			TerminationGracePeriodSeconds int
			SecurityContext               struct{ RunAsUser, RunAsGroup, FSGroup uint32 }
			InitContainers, Containers    []podContainer
			Volumes                       []podVolume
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
		ClusterIP, SessionAffinity string
		PublishNotReadyAddresses   bool
		Selector                   labels
		Ports                      []struct {
			Port, NodePort int
			TargetPort     string
		}
	}
	disruptionBudget struct {
		MaxUnavailable int
		Selector       struct{ MatchLabels labels }
	}
)

// A kubeObject is a Kubernetes object of any kind.
type kubeObject struct {
	APIVersion, Kind string
	Metadata         objectMeta
	Data             map[string]string
	Spec             json.RawMessage

	text []byte // the whole object, as JSON
}

// A chart holds the Kubernetes objects that Helm renders from Ottla's chart.
type chart struct {
	objects    []kubeObject
	name       string // name of the StatefulSet
	set        statefulSet
	budget     disruptionBudget
	services   map[string]service
	configMaps map[string]map[string]string
	jobs       map[string]podTemplate

	secrets map[string]files // those of the chart and of the user, by name
}

// renderTest marks a test that needs Helm and the chart, but no release.
func renderTest(t *testing.T) {
	t.Helper()
	suite.System(t)
	suite.Slow(t)
	testbed.Reads(t, chartDir)
}

func helmProgram(t *testing.T) string {
	t.Helper()
	return tool(t, "helm", "kubernetes-helm=4")
}

// valuesFlags returns the flags that give Helm the namespace and some files of values. Later ones take precedence.
func valuesFlags(t *testing.T, values ...string) []string {
	t.Helper()
	flags := []string{"--namespace", namespace}
	for _, text := range values {
		dir := t.TempDir()
		check(t, files{"values.yaml": []byte(text)}.write(dir))
		flags = append(flags, "--values", filepath.Join(dir, "values.yaml"))
	}
	return flags
}

// offlineHelm runs Helm without a Kubernetes cluster.
func offlineHelm(t *testing.T, args []string, values ...string) (string, error) {
	t.Helper()
	env := []string{"KUBECONFIG=" + filepath.Join(t.TempDir(), "none")}
	return run(".", env, helmProgram(t), append(args, valuesFlags(t, values...)...)...)
}

// productionValues turns on every feature.
func productionValues(t *testing.T) string {
	t.Helper()
	return readFile(t, "testdata", "production.yaml")
}

// releasedChart returns the directory of the chart of a release.
func releasedChart(t *testing.T, version string) string {
	t.Helper()
	const path = "deploy/helm/ottla"
	return filepath.Join(testbed.SourceAt(t, version, path), path)
}

// render lints and renders the chart.
func render(t *testing.T, values ...string) *chart {
	t.Helper()
	if out, err := offlineHelm(t, []string{"lint", "--strict", chartDir}, values...); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	out, err := offlineHelm(t, []string{"template", "prod", chartDir}, values...)
	check(t, err)
	return parseChart(t, out)
}

func parseObjects(t *testing.T, manifest string) (objects []kubeObject) {
	t.Helper()
	for dec := yaml.NewDecoder(strings.NewReader(manifest)); ; {
		var document any
		err := dec.Decode(&document)
		if errors.Is(err, io.EOF) {
			return objects
		}
		check(t, err)
		var o kubeObject
		o.text, err = json.Marshal(document)
		check(t, err)
		check(t, json.Unmarshal(o.text, &o))
		if document != nil {
			objects = append(objects, o)
		}
	}
}

func parseChart(t *testing.T, manifest string) *chart {
	t.Helper()
	c := &chart{
		objects:    parseObjects(t, manifest),
		services:   map[string]service{},
		configMaps: map[string]map[string]string{},
		jobs:       map[string]podTemplate{},
		secrets:    map[string]files{},
	}
	for _, o := range c.objects {
		name := o.Metadata.Name
		switch o.Kind {
		case "StatefulSet":
			c.name = name
			check(t, json.Unmarshal(o.Spec, &c.set))
		case "PodDisruptionBudget":
			check(t, json.Unmarshal(o.Spec, &c.budget))
		case "Service":
			var s service
			check(t, json.Unmarshal(o.Spec, &s))
			c.services[name] = s
		case "ConfigMap":
			c.configMaps[name] = o.Data
		case "Secret":
			var secret struct{ Data files }
			check(t, json.Unmarshal(o.text, &secret))
			c.secrets[name] = secret.Data
		case "Job":
			var job struct{ Template podTemplate }
			check(t, json.Unmarshal(o.Spec, &job))
			c.jobs[name] = job.Template
		}
	}
	return c
}

// spec returns the spec of the first object of a kind.
func (c *chart) spec(t *testing.T, kind string) json.RawMessage {
	t.Helper()
	for _, o := range c.objects {
		if o.Kind == kind {
			return o.Spec
		}
	}
	t.Fatalf("the chart has no %s", kind)
	return nil
}

func (c *chart) container() podContainer { return c.set.Template.Spec.Containers[0] }

func (c *chart) port(name string) int { return c.container().port(name) }

func (c podContainer) port(name string) int {
	for _, p := range c.Ports {
		if p.Name == name {
			return p.ContainerPort
		}
	}
	return 0
}

// hosts returns the DNS names that Kubernetes gives the first n pods.
func (c *chart) hosts(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("%s-%d.%s", c.name, i, serviceHost(c.set.ServiceName)))
	}
	return names
}

func serviceHost(name string) string { return name + "." + namespace + ".svc.cluster.local" }

// podLabels returns the labels of a pod of the StatefulSet.
func (c *chart) podLabels(ordinal int) labels {
	all := labels{"statefulset.kubernetes.io/pod-name": fmt.Sprint(c.name, "-", ordinal)}
	maps.Copy(all, c.set.Template.Metadata.Labels)
	return all
}

func (selector labels) matches(all labels) bool {
	for key, value := range selector {
		if all[key] != value {
			return false
		}
	}
	return len(selector) > 0
}

// endpoints returns the ordinals of the pods that a Service selects.
func (c *chart) endpoints(s service) (ordinals []int) {
	for i := range c.set.Replicas {
		if s.Selector.matches(c.podLabels(i)) {
			ordinals = append(ordinals, i)
		}
	}
	return ordinals
}
