//go:build linux

package main

import (
	"encoding/json"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"ottla.dev/ottla/internal/test/testbed"
)

// Helm reads only the files inside a chart, so the chart has a copy.
func TestChartHasTheDocumentedAlerts(t *testing.T) {
	if readFile(t, chartDir, "files/alerts.yml") != readFile(t, "../docs/users/monitoring/alerts.yml") {
		t.Error("the files differ; run: cp docs/users/monitoring/alerts.yml deploy/helm/ottla/files/")
	}
}

func TestChartRejectsWrongValues(t *testing.T) {
	slowReleaseTest(t)
	const (
		secure = "tls: {enabled: true}\nauth: {enabled: true, secret: s}\n"
		open   = "enabled: true, allowUnauthenticated: true"
	)
	for _, tc := range []struct{ values, want string }{
		{"replicas: 2", "controllers (3) exceeds replicas (2)"},
		{"replica: 5", "replica"},
		{"image: {tag: ''}", "tag"},
		{"image: {repository: /ottla}", "repository"},
		{"storage: {size: 10GB}", "size"},
		{"resources: {limit: {memory: 4Gi}}", "limit"},
		{"config: {log.flush.interval.messages: 9223372036854775807}", "put the number in quotes"},
		{"config: {log: {retention: {hours: 72}}}", "escape the dots"},
		{"config: {node.id: 7}", "config.node.id cannot be set"},
		{"config: {log.dirs: /other}", "config.log.dirs cannot be set"},

		{"tls: {secret: mine}", "tls.enabled is false"},
		{"auth: {secret: mine}", "auth.enabled is false"},
		{"auth: {enabled: true, secret: s}", "requires tls.enabled"},
		{"tls: {enabled: true}\nauth: {enabled: true}", "requires auth.secret"},
		{"tls: {enabled: true}\nauth: {enabled: true, secret: s, users: [node]}", "also in auth.nodeUsers"},
		{"auth: {admin: 'a;User:b'}", "admin"},
		{secure + "config: {listener.security.protocol.map: 'BROKER:PLAINTEXT'}", "cannot be set"},
		{secure + "connect: {enabled: true, config: {sasl.jaas.config: x}}", "connect.config.sasl.jaas.config"},

		{"external: {enabled: true, host: 'k{id}'}", "full access"},
		{"console: {enabled: true, service: {type: LoadBalancer}}", "console.service.type would give full access"},
		{"console: {service: {typ: NodePort}}", "typ"},
		{"external: {" + open + "}", "external.host or external.addresses is required"},
		{"external: {" + open + ", host: kafka.example.com}", "two brokers would advertise"},
		{"external: {" + open + ", host: 'k{ID}'}", "host"},
		{"external: {" + open + ", addresses: [a, b]}", "2 addresses for 3 brokers"},
		{"external: {" + open + ", addresses: [a, b, 'A:9094']}", "two brokers would advertise a:9094"},
		{"external: {" + open + ", type: NodePort, loadBalancerSourceRanges: [10.0.0.0/8]}", "require external.type"},

		{"tieredStorage: {url: bucket}", "url"},
		{"tieredStorage: {region: eu-west-1}", "tieredStorage.url is required"},
		{"iceberg: {enabled: true}", "requires iceberg.warehouse"},
		{"monitoring: {alerts: true}", "requires monitoring.serviceMonitor"},
		{"monitoring: {serviceMonitor: true, alerts: true, disabledAlerts: [NodeDown]}", "no alert NodeDown"},
		{"apply: {resources: {topic: []}}", "topic"},
		{"apply: {prune: ['topics:*']}", "require apply.resources"},
		{"apply: {resources: {users: [{name: a, password: hunter2}]}}", "would be stored in a ConfigMap"},
		{"apply: {resources: {topics: [{name: a, config: {retention.ms: 9223372036854775807}}]}}", "in quotes"},
	} {
		_, err := offlineHelm(t, []string{"template", "prod", chartDir}, tc.values)
		if err == nil {
			t.Errorf("%s: no error", tc.values)
			continue
		}
		// The first line is the command, whose paths contain the name of the test.
		if _, message, _ := strings.Cut(err.Error(), "\n"); !strings.Contains(message, tc.want) {
			t.Errorf("%s: got %s, want an error with %q", tc.values, message, tc.want)
		}
	}
}

func TestChartRejectsMisspeltKeysInEverySection(t *testing.T) {
	slowReleaseTest(t)
	var defaults map[string]any
	check(t, yaml.Unmarshal([]byte(readFile(t, chartDir, "values.yaml")), &defaults))
	passedToKubernetes := []string{"podSecurityContext", "securityContext"}
	for name, value := range defaults {
		if section, _ := value.(map[string]any); len(section) == 0 || slices.Contains(passedToKubernetes, name) {
			continue
		}
		_, err := offlineHelm(t, []string{"template", "prod", chartDir}, name+": {enabeld: true}")
		if err == nil || !strings.Contains(err.Error(), "enabeld") {
			t.Errorf("%s.enabeld: got %v", name, err)
		}
	}
}

// An upgrade of the chart changes nothing in the pods but the readiness probe, which has to name the check for rolling
// restarts.
func TestChartRendersReleasedValuesAsBefore(t *testing.T) {
	slowReleaseTest(t)
	for _, commit := range chartReleases() {
		t.Run(commit, func(t *testing.T) { rendersAsBefore(t, releasedChart(t, commit)) })
	}
}

func rendersAsBefore(t *testing.T, released string) {
	for _, values := range []string{"", `
replicas: 5
image: {tag: 7}
storage: {size: 1Ti, className: fast}
config:
  log.retention.bytes: 10737418240
  listener.security.protocol.map: BROKER:SSL,CONTROLLER:SSL
  ssl.keystore.location: /tls/node.pem
  super.users: "User:CN=a, O=b"
  config.providers: file
  broker.rack: 'a\b'
  ottla.connect.enable: true
extraEnv: [{name: ZONE, value: a}]
extraVolumes: [{name: tls, secret: {secretName: tls}}]
extraVolumeMounts: [{name: tls, mountPath: /tls}]
`} {
		out, err := offlineHelm(t, []string{"template", "prod", released}, values)
		check(t, err)
		before := parseChart(t, out)
		after := render(t, values)
		if !reflect.DeepEqual(before.configMaps, after.configMaps) {
			t.Errorf("the properties changed from\n%v\nto\n%v", before.configMaps, after.configMaps)
		}
		var was, is struct{ Template any }
		withCheck := strings.Replace(string(before.spec(t, "StatefulSet")),
			"/readyz?exclude=writes", "/readyz?check=restart&exclude=writes", 1)
		check(t, json.Unmarshal([]byte(withCheck), &was))
		check(t, json.Unmarshal(after.spec(t, "StatefulSet"), &is))
		if !reflect.DeepEqual(was, is) {
			t.Errorf("the pods changed from\n%v\nto\n%v", was, is)
		}
	}
}

func TestChartSelectors(t *testing.T) {
	slowReleaseTest(t)
	c := render(t, productionValues(t))
	for name, s := range c.services {
		want := []int{0, 1, 2}
		if id, ok := strings.CutPrefix(name, c.name+"-broker-"); ok {
			want = []int{int(id[0] - '0')}
		}
		if got := c.endpoints(s); !slices.Equal(got, want) {
			t.Errorf("the Service %s selects the pods %v, want %v", name, got, want)
		}
		for _, p := range s.Ports {
			if c.port(p.TargetPort) != p.Port {
				t.Errorf("the Service %s: the container has no port %+v", name, p)
			}
		}
		for job, template := range c.jobs {
			if s.Selector.matches(template.Metadata.Labels) {
				t.Errorf("the Service %s selects the pod of the job %s", name, job)
			}
		}
	}

	var monitor struct{ Selector struct{ MatchLabels labels } }
	check(t, json.Unmarshal(c.spec(t, "ServiceMonitor"), &monitor))
	for _, o := range c.objects {
		selected := o.Kind == "Service" && monitor.Selector.MatchLabels.matches(o.Metadata.Labels)
		if selected != (o.Metadata.Name == c.set.ServiceName) {
			t.Errorf("the ServiceMonitor selects %s: %v", o.Metadata.Name, selected)
		}
	}
}

func TestChartRestartsPodsOnlyForTheirOwnSettings(t *testing.T) {
	slowReleaseTest(t)
	before := render(t, productionValues(t)).set.Template
	for change, wantRestart := range map[string]bool{
		"external: {host: 'b{id}.example.com'}":         true,
		"external: {port: 443}":                         true,
		"connect: {config: {tasks.max.enforce: false}}": true,
		"auth: {nodeUsers: [node, node2]}":              true,
		"replicas: 4":                                   false,
		"auth: {users: [alice, bob]}":                   false,
		"apply: {prune: []}":                            false,
	} {
		after := render(t, productionValues(t), change).set.Template
		if restarts := !reflect.DeepEqual(before, after); restarts != wantRestart {
			t.Errorf("%s restarts the pods: %v", change, restarts)
		}
	}
}

func TestChartRequiresAZone(t *testing.T) {
	slowReleaseTest(t)
	command := render(t, "rack: {enabled: true}").set.Template.Spec.InitContainers[0].Command
	mustRun(t, ".", []string{"ZONE=eu-west-1a"}, command[0], command[1:]...)
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Env = []string{"ZONE="}
	if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "the pod has no label") {
		t.Errorf("without a zone: got %v, %s", err, out)
	}
}

// The rules must ignore other clusters that the same Prometheus scrapes, and Prometheus must accept them.
func TestChartAlerts(t *testing.T) {
	slowReleaseTest(t)
	spec := render(t, productionValues(t)).spec(t, "PrometheusRule")
	var rules struct {
		Groups []struct {
			Rules []struct{ Alert, Expr string }
		}
	}
	check(t, json.Unmarshal(spec, &rules))
	all := rules.Groups[0].Rules
	if want := strings.Count(readFile(t, chartDir, "files/alerts.yml"), "- alert:") - 1; len(all) != want {
		t.Errorf("got %d alerts, want %d with one disabled", len(all), want)
	}
	scoped := regexp.MustCompile(`\w+\{namespace="streams",service="prod-ottla-nodes"[^{}]*\}`)
	unscoped := regexp.MustCompile(`ottla|process_|[{}]`)
	for _, rule := range all {
		if !scoped.MatchString(rule.Expr) || unscoped.MatchString(scoped.ReplaceAllString(rule.Expr, "")) {
			t.Errorf("%s is not limited to the release: %s", rule.Alert, rule.Expr)
		}
	}

	dir := t.TempDir()
	check(t, files{"rules.yml": spec, "prometheus.yml": []byte("rule_files: [rules.yml]")}.write(dir))
	cmd := exec.Command(
		tool(t, "prometheus", "prometheus=2"),
		"--config.file", filepath.Join(dir, "prometheus.yml"),
		"--web.listen-address", "127.0.0.1:9090",
	)
	cmd.Dir = dir
	network := newNetns(t)
	server := testbed.StartWith(t, cmd, func() error { return network.do(cmd.Start) })
	server.Await(t, "the rules to load", func() error { return httpGet(network, "http://127.0.0.1:9090/-/ready") })
}

func TestChartAcceptsTheDocumentedValues(t *testing.T) {
	slowReleaseTest(t)
	var values []string
	for _, heading := range []string{
		"TLS and passwords", "Clients outside Kubernetes", "Tiered storage and backups", "Monitoring",
		"Topics, users and ACLs from values",
	} {
		values = append(values, codeBlocks(t, "docs/users/kubernetes.md", heading, "yaml")[0])
	}
	contains(t, "the certificate", string(render(t, values...).spec(t, "Certificate")), "kafka-2.example.com")
}
