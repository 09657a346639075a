package manifest_test

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"ottla.dev/ottla/internal/client/apply/manifest"
)

const secret = "hunter2-secret"

func newLoader(warnings *[]string) *manifest.Loader {
	files := map[string]string{
		"dir/password":          secret + "\r\n",
		"dir/empty":             "\n",
		"secrets/login/pw":      secret,
		"secrets/made/password": "generated\n",
	}
	return manifest.NewLoader(manifest.Sources{
		ReadFile: func(path string) ([]byte, error) {
			if text, ok := files[path]; ok {
				return []byte(text), nil
			}
			return nil, fmt.Errorf("open %s: %w", path, fs.ErrNotExist)
		},
		LookupEnv: func(name string) (string, bool) {
			if name == "UNSET" {
				return "", false
			}
			return secret, true
		},
		SecretsDir: "secrets",
		ParseView:  func(sql string) (manifest.View, error) { return manifest.View{Name: sql, SQL: sql}, nil },
		Warn:       func(text string) { *warnings = append(*warnings, text) },
	})
}

func load(text string) (*manifest.Set, error) {
	loader := newLoader(new([]string))
	loader.Load("dir/f.yaml", []byte(text))
	return loader.Result()
}

func mustLoad(t *testing.T, text string) *manifest.Set {
	t.Helper()
	set, err := load(text)
	if err != nil {
		t.Fatal(err)
	}
	return set
}

func texts(config manifest.Config) map[string]string {
	all := map[string]string{}
	for name, value := range config {
		all[name] = value.Text
	}
	return all
}

func TestMistakesHaveTheirLine(t *testing.T) {
	const user = "apiVersion: kafka.strimzi.io/v1\nkind: KafkaUser\nmetadata: {name: u}\nspec:\n"
	for _, c := range []struct{ text, want string }{
		{"topic:\n  - name: a", `:1: unknown key "topic"; did you mean topics?`},
		{"topics:\n  - name: a\n    partition: 3", `:3: unknown key "partition" in a topic; did you mean partitions?`},
		{
			"topics:\n  - name: a\n    replication_factor: 3",
			`:3: unknown key "replication_factor" in a topic; did you mean replicationFactor?`,
		},
		{"topics:\n  - name: a\n    name: b", `:3: duplicate key "name"; it is also on line 2`},
		{"topics: [{name: a}]\ntopics: [{name: b}]", `:2: duplicate key "topics"`},
		{"topics: [{name: a}]\n---\ntopics: [{name: a}]", `:3: duplicate topic a; it is also at dir/f.yaml:1`},
		{"topics:\n  - name: a\n    config:\n      x: 1\n      x: 2", `:5: duplicate key "x"`},
		{"topics:\n  - name: a\n    config:\n      retention.ms:", `:4: retention.ms has no value`},
		{"topics:\n  - partitions: 1", `:2: a topic needs the key "name"`},
		{"topics:\n  -\n", `:2: a topic needs the key "name"`},
		{"topics:\n  - name: a b", `:2: invalid topic name "a b"`},
		{
			"```yaml\ntopics: []",
			`:1: invalid YAML: found character that cannot start any token; remove the Markdown fence`,
		},
		{"topics:\n  - name:\u00a0a\n    partitions: 1", `line 2 has a no-break space`},
		{"topics:\n  name: a", `:2: topics must be a list`},
		{"topics: [{name: a, partitions: 0}]", `:1: invalid partitions "0"`},
		{"topics: [{name: a, partitions: 1.5}]", `:1: invalid partitions "1.5"`},
		{"topics: [{name: a, partitions: 1e999999999}]", `:1: invalid partitions`},
		{"topics: [{name: a, partitions: 4294967297}]", `:1: invalid partitions`},
		{"topics: [{name: a, replicationFactor: 65537}]", `:1: invalid replicationFactor`},
		{"topics:\n\t- name: a", `indent with spaces`},
		{"topics:\n  - name: {{ name }}", `:2: name must be a single value`},
		{"topics: [&a {<<: *a}]", `:1: the alias is part of its own anchor`},
		{"- name: a", `:1: a document must be a mapping`},
		{"brokers: [{id: 1, config: {log.retension.ms: 1}}]", `did you mean log.retention.ms?`},
		{"brokers: [{id: all}]", `expected a node ID or default`},
		{"brokers: [{id: 1, config: {ssl.key.password: " + secret + "}}]", `must be a reference`},
		{"brokers: [{id: 1, config: {listener.name.a.ssl.key.password: " + secret + "}}]", `must be a reference`},
		{"brokers: [{id: 1, config: {listener.name.a.plain.sasl.jaas.config: " + secret + "}}]", `must be a reference`},
		{"users:\n  - name: a\n    password: " + secret, `:3: password must be a reference`},
		{"users:\n  - name: a\n    password: *" + secret, `:3: unknown anchor`},
		{"users: [{name: a, password:" + secret + "}]", `:1: unknown key "password:…"`},
		{"users: [{name: a, password: {env: UNSET}}]", `UNSET is not set`},
		{"users: [{name: a, password: {file: empty}}]", `the file is empty`},
		{"users: [{name: a, password: {file: none}}]", `open dir/none`},
		{"users: [{name: a, mechanisms: [PLAIN]}]", `invalid mechanism "PLAIN"`},
		{"acls: [{principal: anna, topic: a, operations: read}]", `needs a type, as in User:anna`},
		{"acls: [{principal: 'User:a', operations: read}]", `exactly one of the keys`},
		{"acls: [{principal: 'User:a', topic: a, group: b, operations: read}]", `exactly one of the keys`},
		{"acls: [{principal: 'User:a', topic: a, operations: [reed]}]", `"reed"`},
		{"acls: [{principal: 'User:a', topic: a, operations: [any]}]", `"any"`},
		{"acls: [{principal: 'User:a', topic: a, operations: []}]", `at least one operation`},
		{"acls: [{principal: 'User:a', topic: a, operations: read, permission: denied}]", `invalid permission`},
		{"quotas: [{user: a, config: {producer_byte_rate: 1Mbit}}]", `expected a number`},
		{"schemas: [{subject: s, versions: [{schema: {type: int}}]}]", `schema must be text`},
		{"schemas: [{subject: s, versions: [{schema: a}, {schema: a}]}]", `duplicate version`},
		{
			"schemas: [{subject: s, versions: [{schema: a, references: [{name: n, subject: t, entry: 1}]}]}]",
			`the files have 0`,
		},
		{"connectors: [{name: c, config: {connector.class: x, name: d}}]", `name in the config differs`},
		{"connectors: [{name: c, config: {connector.class: x, password: !" + secret + " a}}]", `has a YAML tag`},
		{
			"apiVersion: kafka.strimzi.io/v1\nkind: KafkaTopik",
			`:2: unknown kind "KafkaTopik"; did you mean KafkaTopic?`,
		},
		{"apiversion: kafka.strimzi.io/v1\nkind: KafkaTopic", `:1: unknown key "apiversion"`},
		{"apiVersion: cluster.redpanda.com/v1\nkind: KafkaTopic", `:1: a KafkaTopic must have the apiVersion`},
		{user + "  authorisation: {}", `:5: unknown key "authorisation" in spec; did you mean authorization?`},
		{
			user + "  authorization:\n    acls:\n      - {resource: {type: topic}, operations: [Read]}",
			`:7: resource needs the key "name"`,
		},
	} {
		_, err := load(c.text)
		if err == nil || !strings.Contains(err.Error(), c.want) || !strings.HasPrefix(err.Error(), "dir/f.yaml:") {
			t.Errorf("%s\ngot  %v\nwant %s", c.text, err, c.want)
		} else if strings.Contains(err.Error(), secret) {
			t.Errorf("the error has the secret: %v", err)
		}
	}
}

func TestScalarsAreNotRetyped(t *testing.T) {
	set := mustLoad(t, `
topics:
  - {name: 010, partitions: 010}
  - {name: no, partitions: 1e1}
  - name: 1e3
    config:
      retention.ms: 6.048e+08
      retention.bytes: 9223372036854775807
      segment.bytes: 1_073_741_824
      segment.ms: 010
      preallocate: off
      min.cleanable.dirty.ratio: 1e-1
connectors:
  - name: c
    config: {connector.class: C, zip: 01234, country: no, id: 1e3, version: 1.10, batch: 1e+06, at: 2024-01-02, big: 18446744073709551616}
`)
	if set.Topics["010"].Partitions != 10 || set.Topics["no"].Partitions != 10 {
		t.Errorf("topics %v", set.Topics)
	}
	for _, c := range []struct {
		got  manifest.Config
		want map[string]string
	}{
		{set.Topics["1e3"].Config, map[string]string{
			"retention.ms": "604800000", "retention.bytes": "9223372036854775807", "segment.bytes": "1073741824",
			"segment.ms": "10", "preallocate": "false", "min.cleanable.dirty.ratio": "1e-1",
		}},
		{set.Connectors["c"].Config, map[string]string{
			"connector.class": "C", "zip": "01234", "country": "no", "id": "1e3", "version": "1.10", "batch": "1000000",
			"at": "2024-01-02", "big": "18446744073709551616",
		}},
	} {
		if got := texts(c.got); !maps.Equal(got, c.want) {
			t.Errorf("got %v, want %v", got, c.want)
		}
	}
}

func TestEncodingsAndLineEndsDoNotMatter(t *testing.T) {
	const text = `---
x-base: &base {partitions: 2, config: {retention.ms: 1}}
topics:
  - {<<: *base, name: a, partitions: 3}
---
# only a comment
---
users: [{name: Zoë, password: {file: password}}]
schemas:
  - subject: s
    versions:
      - schema: |
          "int"
`
	want := mustLoad(t, text)
	if a := want.Topics["a"]; a.Partitions != 3 || a.Config["retention.ms"].Text != "1" ||
		want.Users["Zoë"].Password != secret {
		t.Fatalf("got %+v", want)
	}
	windows := strings.ReplaceAll(text, "\n", "\r\n")
	wide, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(windows)
	if err != nil {
		t.Fatal(err)
	}
	for name, variant := range map[string]string{
		"CRLF":         windows,
		"BOM":          "\ufeff" + windows,
		"concatenated": strings.ReplaceAll(text, "---", "\ufeff---"),
		"UTF-16":       wide,
	} {
		if got, err := load(variant); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
	}
}

// An empty template renders a key without a value, which must not allow pruning the kind.
func TestOnlyAListDeclaresAKind(t *testing.T) {
	declared := mustLoad(t, "topics:\nusers: []").Declared
	if declared[manifest.Topics] || !declared[manifest.Users] {
		t.Errorf("got %v", declared)
	}
}

func TestASupplementDeclaresNoKind(t *testing.T) {
	set := mustLoad(t, "topics: [{name: a}]\n---\nx-ottla-supplement: true\nusers: [{name: admin}]")
	if !set.Declared[manifest.Topics] || set.Declared[manifest.Users] || len(set.Users) != 1 {
		t.Errorf("got %v and the users %v", set.Declared, set.Users)
	}
}

const kubectlList = `apiVersion: v1
kind: List
metadata: {resourceVersion: ""}
items:
  - apiVersion: kafka.strimzi.io/v1beta2
    kind: KafkaTopic
    metadata:
      name: orders---4c1f
      creationTimestamp: "2026-01-02T03:04:05Z"
      finalizers: [strimzi.io/topic-operator]
      labels: {strimzi.io/cluster: main}
    spec: {topicName: Orders_v1, partitions: 3, replicas: 2, config: {cleanup.policy: [compact, delete]}}
    status: {observedGeneration: 1}
  - apiVersion: kafka.strimzi.io/v1
    kind: KafkaTopic
    metadata: {name: bare}
    spec: {}
  - apiVersion: kafka.strimzi.io/v1
    kind: KafkaTopic
    metadata: {name: foreign, annotations: {strimzi.io/managed: "false"}}
  - apiVersion: kafka.strimzi.io/v1beta2
    kind: KafkaUser
    metadata: {name: app}
    spec:
      authentication: {type: tls-external}
      quotas: {producerByteRate: 1024, controllerMutationRate: 0.5}
      authorization:
        type: simple
        acls:
          - {resource: {type: topic, name: a}, operation: Read}
          - {resource: {type: transactionalId, name: t, patternType: prefix}, operations: [Write], type: deny, host: 10.0.0.1}
          - {resource: {type: cluster, name: ignored, patternType: prefix}, operations: [IdempotentWrite]}
  - apiVersion: kafka.strimzi.io/v1
    kind: KafkaUser
    metadata: {name: given}
    spec: {authentication: {type: scram-sha-512, password: {valueFrom: {secretKeyRef: {name: login, key: pw}}}}}
  - {apiVersion: kafka.strimzi.io/v1, kind: KafkaUser, metadata: {name: made}, spec: {authentication: {type: scram-sha-512}}}
  - {apiVersion: kafka.strimzi.io/v1, kind: KafkaUser, metadata: {name: lost}, spec: {authentication: {type: scram-sha-512}}}
  - apiVersion: kafka.strimzi.io/v1beta2
    kind: KafkaConnector
    metadata: {name: old}
    spec: {class: C, tasksMax: 2, pause: true, autoRestart: {enabled: true}, config: {tasks.max: 9, name: x, pw: "${secrets:ns/a:b}"}}
  - {apiVersion: kafka.strimzi.io/v1beta2, kind: KafkaConnector, metadata: {name: both}, spec: {class: C, pause: true, state: stopped}}
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: other}, data: {}}
`

func TestStrimzi(t *testing.T) {
	var warnings []string
	loader := newLoader(&warnings)
	loader.Load("list.yaml", []byte(kubectlList))
	set, err := loader.Result()
	if err != nil {
		t.Fatal(err)
	}
	orders := set.Topics["Orders_v1"]
	for _, c := range []struct{ got, want any }{
		{slices.Sorted(maps.Keys(set.Topics)), "[Orders_v1 bare]"},
		{
			[]any{orders.Partitions, orders.ReplicationFactor, texts(orders.Config)},
			"[3 2 map[cleanup.policy:compact,delete]]",
		},
		{set.Unmanaged, "map[topic foreign:true]"},
		{slices.Sorted(maps.Keys(set.ACLs)), []string{
			`User:CN=app from 10.0.0.1 may not WRITE PREFIXED TRANSACTIONAL_ID "t"`,
			`User:CN=app may IDEMPOTENT_WRITE LITERAL CLUSTER "kafka-cluster"`,
			`User:CN=app may READ LITERAL TOPIC "a"`,
		}},
		{texts(set.Quotas["user=CN=app"].Config), "map[controller_mutation_rate:0.5 producer_byte_rate:1024]"},
		{
			set.Users,
			"map[given:{" + secret +
				" map[SCRAM-SHA-512:0]} lost:{ map[SCRAM-SHA-512:0]} made:{generated map[SCRAM-SHA-512:0]}]",
		},
		{texts(set.Connectors["old"].Config), "map[connector.class:C pw:${secrets:ns/a:b} tasks.max:2]"},
		{[]string{set.Connectors["old"].State, set.Connectors["both"].State}, "[paused stopped]"},
		{len(warnings), 2},
	} {
		if fmt.Sprint(c.got) != fmt.Sprint(c.want) {
			t.Errorf("got  %v\nwant %v", c.got, c.want)
		}
	}
}

func TestExampleInTheManualHasEveryKind(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/users/apply.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## Files\n")
	_, rest, _ := strings.Cut(section, "```yaml\n")
	example, _, _ := strings.Cut(rest, "```")
	if declared := mustLoad(t, example).Declared; len(declared) != len(append(manifest.Kinds(), manifest.Roles)) {
		t.Errorf("the example has only %v", declared)
	}
}

func FuzzLoad(f *testing.F) {
	f.Add(kubectlList)
	f.Add("topics: [&a {<<: *a, name: a}]\nacls: [~]\nregistry:\nviews: [{file: x}]")
	f.Fuzz(func(t *testing.T, text string) {
		if _, err := load(text); err != nil && !strings.HasPrefix(err.Error(), "dir/f.yaml") {
			t.Errorf("an error without its file: %v", err)
		}
	})
}
