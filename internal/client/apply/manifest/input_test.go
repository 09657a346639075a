package manifest_test

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/client/apply/manifest"
)

func mustReject(t *testing.T, want string, files ...string) {
	t.Helper()
	for _, text := range files {
		if _, err := load(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.200q: got %v, want %q", text, err, want)
		}
	}
}

func strimzi(kind, metadata, spec string) string {
	return fmt.Sprintf("---\n{apiVersion: kafka.strimzi.io/v1, kind: %s, metadata: {%s}, spec: {%s}}\n",
		kind, metadata, spec)
}

func TestPruneWithABlankFile(t *testing.T) {
	mustReject(t, "is empty",
		"", "\n", "\ufeff \r\n", "---\n---\n", "null", "{}", "{apiVersion: v1, kind: List, items: []}")
	for _, text := range []string{"# Source: topics.yaml", "topics:", "topics: []"} {
		if _, marked := mustLoad(t, text).Empty[manifest.Topics]; !marked {
			t.Errorf("%q does not count as empty", text)
		}
	}
}

func TestStrimziResourcesOfTwoClusters(t *testing.T) {
	const other = "name: b, labels: {strimzi.io/cluster: other}"
	topic := strimzi("KafkaTopic", "name: a, namespace: live, labels: {strimzi.io/cluster: main}", "")
	mustReject(t, "two clusters",
		topic+strimzi("KafkaUser", other, ""),
		topic+strimzi("KafkaTopic", "name: b, namespace: test, labels: {strimzi.io/cluster: main}", ""),
	)
	mustLoad(t, topic+strimzi("KafkaConnector", other, "class: C"))
}

func TestStrimziConnectorWithANull(t *testing.T) {
	set := mustLoad(t, strimzi("KafkaConnector", "name: c", "class: C, config: {a: null, b: ~, c: 'null'}"))
	if got := fmt.Sprint(texts(set.Connectors["c"].Config)); got != "map[c:null connector.class:C]" {
		t.Errorf("got %s", got)
	}
	mustReject(t, "000 has no value", strimzi("KafkaTopic", "name: t", "config: {retention.ms: 600,000}"))
}

func TestReferencesOutsideConnectors(t *testing.T) {
	mustReject(t, "unresolved reference",
		"acls: [{principal: 'User:${secrets:a/b:c}', topic: t, operations: read}]",
		"groups: [{name: g, config: {errors.deadletterqueue.topic.name: '${secrets:a/b:c}'}}]",
	)
}

func TestApplyReadsAThousandsPoint(t *testing.T) {
	mustReject(t, "whole number",
		"topics: [{name: t, config: {retention.ms: 600.000}}]",
		"topics: [{name: t, config: {retention.ms: '1.000.000'}}]",
		"topics: [{name: t, partitions: 1.000}]",
	)
	mustReject(t, "ambiguous",
		"quotas: [{user: u, config: {producer_byte_rate: 500.000}}]",
		"brokers: [{id: 1, config: {log.cleaner.io.max.bytes.per.second: 1.500}}]",
		strimzi("KafkaUser", "name: u", `quotas: {producerByteRate: "500.000"}`),
	)
	mustLoad(t, `quotas: [{user: u, config: {request_percentage: "12.125", controller_mutation_rate: 0.125}}]`)
}

func TestValuesTakeTheUnitsOfConfigSet(t *testing.T) {
	set := mustLoad(t, `
topics: [{name: t, config: {retention.ms: 7d, segment.bytes: 1MiB, retention.bytes: -1}}]
groups: [{name: g, config: {ottla.share.delivery.delay.ms: 10m}}]
quotas: [{user: u, config: {producer_byte_rate: 5MB/s}}]
connectors: [{name: c, config: {connector.class: C, poll.interval.ms: 5s}}]`)
	got := fmt.Sprint(texts(set.Topics["t"].Config), texts(set.Groups["g"]), texts(set.Quotas["user=u"].Config),
		texts(set.Connectors["c"].Config))
	const want = "map[retention.bytes:-1 retention.ms:604800000 segment.bytes:1048576] " +
		"map[ottla.share.delivery.delay.ms:600000] map[producer_byte_rate:5000000] " +
		"map[connector.class:C poll.interval.ms:5s]"
	if got != want {
		t.Errorf("got %s", got)
	}
	mustReject(t, "whole number",
		"topics: [{name: t, config: {retention.ms: 10GB}}]",
		"topics: [{name: t, config: {retention.bytes: '1,5GB'}}]",
		"topics: [{name: t, config: {min.insync.replicas: 2k}}]",
	)
}

func TestApplyGarblesCyrillic(t *testing.T) {
	const moscow = "groups: [{name: \xcc\xee\xf1\xea\xe2\xe0}]"
	mustReject(t, "--encoding", moscow, "groups: [{name: \xe4\xe0}]", "groups: [{name: g}] # Zo\xeb", "g\x00:\x00")

	loader := manifest.NewLoader(manifest.Sources{Encoding: "windows-1251"})
	loader.Load("old", []byte(moscow))
	loader.Load("new", []byte("groups: [{name: Анна}]"))
	set, err := loader.Result()
	if err != nil || set.Groups["Москва"] == nil || set.Groups["Анна"] == nil {
		t.Errorf("got %v, %v", set, err)
	}
}

func TestApplyAliasesWithoutALimit(t *testing.T) {
	wide := "x-a: &a " + strings.Repeat("x", 100_000) + "\nx-b: [" + strings.Repeat("*a,", 1000) + "]"
	deep := "x-0: &m0 {partitions: 2}\n"
	for i := 1; i <= 60; i++ {
		deep += fmt.Sprintf("x-%d: &m%[1]d {<<: [*m%d, *m%[2]d]}\n", i, i-1)
	}
	mustReject(t, "the aliases expand to more than", wide, deep+"topics: [{<<: *m60, name: a}]")
}

func TestEntriesAreLimitedButNotText(t *testing.T) {
	many := strings.Repeat("a,", 1_000_001)
	mustReject(t, "keys and list items", "x-a: ["+many+"]", "x-a:\n"+strings.Repeat("- a\n", 1_000_001))
	mustLoad(t, "topics: []\nx-a: '"+many+"'\nx-b:\n  - schema: |-\n      "+many)
}

func TestWhatStrimziDoesNotReconcileIsLeftAlone(t *testing.T) {
	const paused = "name: a, annotations: {strimzi.io/pause-reconciliation: 'True'}"
	const user = "map[acl User:CN=a:true acl User:a:true quota user=CN=a:true quota user=a:true user a:true]"
	for text, want := range map[string]string{
		"{apiVersion: kafka.strimzi.io/v1, kind: KafkaTopic, metadata: {name: a}}":        "map[topic a:true]",
		"{apiVersion: kafka.strimzi.io/v1, kind: KafkaUser, metadata: {name: a}, spec: }": user,
		strimzi("KafkaTopic", paused, ""):                                                 "map[topic a:true]",
		strimzi("KafkaUser", paused, "authentication: {type: tls}"):                       user,
		strimzi("KafkaTopic", "name: a, deletionTimestamp: '2026-01-02T03:04:05Z'", ""):   "map[]",
	} {
		set := mustLoad(t, text)
		got := map[string]bool{}
		for key := range set.Unmanaged {
			got[key.String()] = true
		}
		if fmt.Sprint(got) != want || len(set.Topics)+len(set.Owned[manifest.ACLs]) > 0 {
			t.Errorf("%s: leaves %v alone, and manages %v and %v", text, got, set.Topics, set.Owned[manifest.ACLs])
		}
	}
}

func TestAnInvalidRangeOfHosts(t *testing.T) {
	mustReject(t, "invalid CIDR range",
		"acls: [{principal: 'User:a', topic: t, operations: read, permission: deny, host: 10.0.0.0/33}]")
}

// PHP escapes slashes, and Python writes an emoji as two surrogates.
func TestEscapesThatOnlyJSONHas(t *testing.T) {
	set := mustLoad(t, `{"groups": [{"name": "a\/\ud83d\ude00\\/\u00e9\""}]}`)
	if set.Groups[`a/😀\/é"`] == nil {
		t.Errorf("got %v", set.Groups)
	}
}
