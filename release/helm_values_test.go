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
	renderTest(t)
	const (
		secure = "tls: {enabled: true}\nauth: {enabled: true, secret: s}\n"
		open   = "enabled: true, allowUnauthenticated: true"
		routed = secure + "external: {enabled: true, type: TLSRoute, "
		hosts  = "bootstrapHost: k.example.com, host: 'k{id}.example.com', "
		class  = "gateway: {className: c}}"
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

		{openValues + "tls: {secret: mine}", "tls.enabled is false"},
		{"auth: {enabled: false, secret: mine}", "auth.enabled is false"},
		{"tls: {enabled: false}", "requires tls.enabled"},
		{"external: {enabled: true, host: 'k{id}'}", "only names inside Kubernetes"},
		{"tls: {enabled: true}\nauth: {enabled: true, secret: s, users: [node]}", "also in auth.nodeUsers"},
		{"auth: {admin: 'a;User:b'}", "admin"},
		{secure + "config: {listener.security.protocol.map: 'BROKER:PLAINTEXT'}", "cannot be set"},
		{secure + "connect: {enabled: true, config: {sasl.jaas.config: x}}", "connect.config.sasl.jaas.config"},

		{openValues + "external: {enabled: true, host: 'k{id}'}", "full access"},
		{openValues + "console: {enabled: true, service: {type: LoadBalancer}}", "console.service.type would give"},
		{"console: {service: {typ: NodePort}}", "typ"},
		{"external: {" + open + "}", "external.host or external.addresses is required"},
		{"external: {" + open + ", host: kafka.example.com}", "two brokers would advertise"},
		{"external: {" + open + ", host: 'k{ID}'}", "host"},
		{"external: {" + open + ", addresses: [a, b]}", "2 addresses for 3 brokers"},
		{"external: {" + open + ", addresses: [a, b, 'A:9094']}", "two brokers would advertise a:9094"},
		{"external: {" + open + ", type: NodePort, loadBalancerSourceRanges: [10.0.0.0/8]}", "require external.type"},

		{"external: {" + open + ", type: TLSRoute, " + hosts + class, "requires tls.enabled or external.tlsSecret"},
		{"external: {" + open + ", " + hosts + class, "requires external.type=TLSRoute"},
		{routed + hosts + "}", "set either external.gateway.className"},
		{routed + hosts + "gateway: {className: c, name: g}}", "set either external.gateway.className"},
		{routed + hosts + "gateway: {className: c, namespace: g}}", "require external.gateway.name"},
		{routed + hosts + "gateway: {name: g, annotations: {a: b}}}", "requires external.gateway.className"},
		{routed + hosts + "gateway: {class: c}}", "class"},
		{routed + hosts + "gateway: {name: infra/shared}}", "gateway/name"},
		{routed + hosts + "annotations: {cloud/load-balancer-type: Internal}, " + class, "annotate the gateway"},
		{routed + "bootstrapHost: k.io, addresses: [a.io, b.io], " + class, "2 addresses for 3 brokers"},
		{routed + hosts + "externalTrafficPolicy: Local, " + class, "brokers see the gateway's address"},
		{routed + "host: 'k{id}.example.com', " + class, "requires external.bootstrapHost"},
		{routed + "bootstrapHost: 192.0.2.1, host: 'k{id}.example.com', " + class, "cannot route 192.0.2.1"},
		{routed + "bootstrapHost: k.example.com, host: 'k{id}', " + class, "cannot route k0"},
		{routed + "bootstrapHost: k1.example.com, host: 'k{id}.example.com', " + class, "would lead to two Services"},
		{routed + "bootstrapHost: k.io, addresses: [a.io, b.io, 'c.io:443'], " + class, "listens on external.port"},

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
		wantRejected(t, tc.values, tc.want)
	}
}

func wantRejected(t *testing.T, values, want string) {
	t.Helper()
	_, err := offlineHelm(t, []string{"template", "prod", chartDir}, values)
	if err == nil {
		t.Errorf("%s: no error", values)
		return
	}
	// The first line is the command, whose paths contain the name of the test.
	if _, message, _ := strings.Cut(err.Error(), "\n"); !strings.Contains(message, want) {
		t.Errorf("%s: got %s, want an error with %q", values, message, want)
	}
}

func TestChartJobDoesNotPruneAllUsers(t *testing.T) {
	renderTest(t)
	const secure = "tls: {enabled: true}\nauth: {enabled: true, secret: s}\n"
	wantRejected(t, secure+"apply: {prune: ['users:*'], resources: {topics: [{name: a}]}}", "has no users")
	wantRejected(t, secure+"apply: {prune: ['user:a*'], resources: {topics: [{name: a}], users: }}", "has no users")
	wantRejected(t, secure+"apply: {prune: ['acls:*'], resources: {users: [{name: a}]}}", "has no acls")

	// Only the job can see what a ConfigMap lacks.
	c := render(t, secure+"apply: {prune: ['users:*'], configMap: mine}")
	contains(t, "the chart's users", c.configMaps[c.name]["users.yaml"], "\nx-ottla-supplement: true\n")
}

func TestChartAcceptsLossesOnlyOnRequest(t *testing.T) {
	renderTest(t)
	for values, want := range map[string]bool{"": false, "apply: {acceptLoss: true}": true} {
		c := render(t, productionValues(t), values)
		accepts := func(job string) bool {
			return slices.Contains(c.jobs[c.name+job].Spec.Containers[0].Args, "--accept-loss")
		}
		if accepts("-apply") != want || !accepts("-users") {
			t.Errorf("%q: apply has the flag: %v, users: %v", values, accepts("-apply"), accepts("-users"))
		}
	}
}

func TestChartDoesNotRenameATopic(t *testing.T) {
	renderTest(t)
	for _, resources := range []string{
		"topics: [{name: 2024_01}]",
		"users: [{name: no}]",
		"acls: [{principal: 'User:a', group: 010}]",
		"schemas: [{subject: a, versions: [{references: [{name: a, subject: 1.10}]}]}]",
		"connectors: [{name: a, config: {topics: [a, 2024_01]}}]",
		"connectors: [{name: a, config: {table.name.format: 1e3}}]",
	} {
		wantRejected(t, "apply: {resources: {"+resources+"}}", "put the value in quotes")
	}
	wantRejected(t, "config: {broker.rack: 01}", "put the value in quotes")
	wantRejected(t, `apply: {resources: "topics: []\n---\nusers: [{name: a, password: b}]"}`, "stored in a ConfigMap")
	render(t, "apply: {resources: {connectors: [{name: '010', config: {tasks.max: 2, store.key: true}}]}}")

	const text = "topics: [{name: 2024_01, config: {retention.ms: 600.000}}] # <é>\n"
	c := render(t, "apply:\n  resources: |\n    "+text)
	if got := c.configMaps[c.name]["resources.yaml"]; got != text {
		t.Errorf("got %q, want %q", got, text)
	}
}

func TestChartRejectsAThousandsPoint(t *testing.T) {
	renderTest(t)
	for _, values := range []string{
		"config: {log.retention.ms: 600.000}",
		"apply: {resources: {topics: [{name: a, config: {retention.bytes: 5.000}}]}}",
		"apply: {resources: {quotas: [{user: a, config: {producer_byte_rate: 500.000}}]}}",
	} {
		wantRejected(t, values, "without thousands separators")
	}
	render(t, "config: {log.retention.ms: '600', log.retention.bytes: -1, log.retention.hours: 72, log.local.retention.ms: 1000}")
}

func TestChartVersionWithAPlus(t *testing.T) {
	renderTest(t)
	valid := regexp.MustCompile(`^[[:alnum:]][\w.-]{0,61}[[:alnum:]]$`)
	for _, version := range []string{"0.2.0+a96eff7", "0.2.0-" + strings.Repeat("a", 49) + "-+b"} {
		dir := t.TempDir()
		_, err := offlineHelm(t, []string{"package", chartDir, "--version", version, "--destination", dir})
		check(t, err)
		out, err := offlineHelm(t, []string{"template", "prod", one(t, dir, "*.tgz")}, productionValues(t))
		check(t, err)
		for _, o := range parseObjects(t, out) {
			if label := o.Metadata.Labels["helm.sh/chart"]; !valid.MatchString(label) {
				t.Errorf("%s has the invalid label %q", o.Metadata.Name, label)
			}
		}
	}
}

func TestChartLoadBalancerOnAWS(t *testing.T) {
	renderTest(t)
	const (
		eks = "v1.34.1-eks-113cf36"
		gke = "v1.34.1-gke.1000"
	)
	for _, tc := range []struct {
		version, name, service, affinity string
		pods                             int
	}{
		{eks, "sql", "type: LoadBalancer", "None", 3},
		{eks, "sql", "", "ClientIP", 3},
		{eks, "console", "type: LoadBalancer", "None", 1},
		{eks, "console", "type: LoadBalancer, sessionAffinity: None", "None", 3},
		{gke, "console", "type: LoadBalancer", "ClientIP", 3},
		{gke, "sql", "type: LoadBalancer, sessionAffinity: None", "None", 3},
	} {
		out, err := offlineHelm(t, []string{"template", "prod", chartDir, "--kube-version", tc.version},
			"external: {allowUnauthenticated: true}", tc.name+": {enabled: true, service: {"+tc.service+"}}")
		check(t, err)
		c := parseChart(t, out)
		if s := c.services[c.name+"-"+tc.name]; s.SessionAffinity != tc.affinity || len(c.endpoints(s)) != tc.pods {
			t.Errorf("%+v: got %+v", tc, s)
		}
	}
}

func TestChartRequestsItsScratchSpace(t *testing.T) {
	renderTest(t)
	const sql = "sql: {enabled: true}\n"
	for _, tc := range []struct{ values, want string }{
		{"registry: {enabled: true}", ""},
		{"connect: {enabled: true}", "4Gi"},
		{sql, "10Gi"},
		{sql + "scratch: {size: 2Gi}", "2Gi"},
		{sql + "scratch: {className: fast}", ""},
		{sql + "resources: {requests: {ephemeral-storage: 3Gi}}", "3Gi"},
		{sql + "resources: {limits: {ephemeral-storage: 3Gi}}", ""}, // a request must not exceed it
	} {
		if got := render(t, tc.values).container().Resources.Requests["ephemeral-storage"]; got != tc.want {
			t.Errorf("%s: got %q, want %q", tc.values, got, tc.want)
		}
	}
}

func TestChartRejectsMisspeltKeysInEverySection(t *testing.T) {
	renderTest(t)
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

// With the changelog's upgrade steps, an upgrade from the last release changes nothing in the pods.
func TestChartRendersReleasedValuesAsBefore(t *testing.T) {
	renderTest(t)
	released := releasedChart(t, testbed.LatestRelease())
	for _, values := range []string{openValues, "tls: {enabled: true}\nauth: {enabled: true, secret: s}", `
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
		var was, is struct{ Template, Selector, ServiceName, PodManagementPolicy, VolumeClaimTemplates any }
		check(t, json.Unmarshal(before.spec(t, "StatefulSet"), &was))
		check(t, json.Unmarshal(after.spec(t, "StatefulSet"), &is))
		if !reflect.DeepEqual(was, is) {
			t.Errorf("the pods changed from\n%v\nto\n%v", was, is)
		}
	}
}

func TestChartSelectors(t *testing.T) {
	renderTest(t)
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
	renderTest(t)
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
	renderTest(t)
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
	renderTest(t)
	var values []string
	for _, heading := range []string{
		"TLS and passwords", "Clients outside Kubernetes", "Tiered storage and backups", "Monitoring",
		"Topics, users and ACLs from values",
	} {
		values = append(values, codeBlocks(t, "docs/users/kubernetes.md", heading, "yaml")[0])
	}
	contains(t, "the certificate", string(render(t, values...).spec(t, "Certificate")), "kafka-2.example.com")
}
