package compat_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

const (
	// appliedTopics is the size of the cluster that is exported.
	appliedTopics = 5000
	applyLimit    = 10 * time.Minute
	// annasPassword has characters that SASLprep and YAML would change.
	annasPassword = "a: #\u00aa\u00a0'secret'"
)

// appliedResources has every kind that a broker stores, with values that brokers report in another spelling.
const appliedResources = `brokers:
  - id: default
    config: {log.retention.ms: 8.64e+08, log.cleaner.min.cleanable.ratio: 0.40, min.insync.replicas: 2}
  - id: 1
    config: {log.cleaner.threads: 2, log.roll.ms: 86400000}
groups:
  - {name: billing, config: {consumer.session.timeout.ms: 50000}}
users:
  - {name: anna, password: {env: USER_ANNA_PASSWORD}, mechanisms: {SCRAM-SHA-256: 8192, SCRAM-SHA-512: 4096}}
acls:
  - {principal: "User:anna", topic: t-1, pattern: prefixed, operations: [read, describeConfigs]}
  - {principal: "User:anna", transactionalId: "*", operations: write, host: 10.0.0.1}
  - {principal: "User:CN=b c,O=d", cluster: true, operations: all}
  - {principal: "User:*", group: secret, operations: read, permission: deny}
quotas:
  - {user: <default>, client: <default>, config: {request_percentage: 150.5}}
  - {user: "CN=b c,O=d", config: {producer_byte_rate: 1e9}}
  - {ip: 10.0.0.1, config: {connection_creation_rate: 10}}
topics:
  - name: 010
    partitions: 3
    replicationFactor: 1
    config: {cleanup.policy: "compact, delete", min.cleanable.dirty.ratio: 0.00010, preallocate: no, retention.bytes: -1}
`

// An applyCluster is a node that requires SASL and has an authorizer.
type applyCluster struct {
	*broker
	login string // the address of the listener with SASL
}

func newApplyCluster(t *testing.T, kind string, extra ...string) applyCluster {
	t.Helper()
	plain := testbed.FreeAddr(t)
	login := testbed.FreeAddr(t)
	controller := testbed.FreeAddr(t)
	b := newNode(t, kind, plain)
	text := strings.Join(append([]string{
		"process.roles=broker,controller",
		"node.id=1",
		staticQuorum + controller,
		"listeners=PLAINTEXT://" + plain + ",LOGIN://" + login + ",CONTROLLER://" + controller,
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,LOGIN:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
		"controller.listener.names=CONTROLLER",
		"log.dirs=" + b.Data,
		"log.index.size.max.bytes=4096", // Kafka maps two indexes of this size for each partition
		"broker.session.timeout.ms=120000",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users=User:ANONYMOUS;User:admin",
		"listener.name.login.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
		`listener.name.login.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="admin";`,
		"listener.name.login.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;",
		"listener.name.login.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;",
	}, extra...), "\n") + "\n"
	b.configure(t, text)
	if kind == "kafka" {
		formatKafka(t, b)
	}
	b.start(t)
	return applyCluster{broker: b, login: login}
}

func (c applyCluster) asAdmin() []string {
	return []string{
		"-b", c.login, "--timeout", "1m",
		"-X", "security.protocol=SASL_PLAINTEXT", "-X", "sasl.mechanism=PLAIN",
		"-X", "sasl.username=admin", "-X", "sasl.password=admin",
	}
}

// ottla runs a command as the super user, unless the arguments name another, and returns its output and error message.
func (c applyCluster) ottla(t *testing.T, password string, wantCode int, args ...string) string {
	t.Helper()
	command := []string{
		"USER_ANNA_PASSWORD=" + password, "OTTLA_REGISTRY_URL=", "OTTLA_CONNECT_URL=", testbed.Ottla(t), args[0],
	}
	command = append(command, c.asAdmin()...)
	start := time.Now()
	out, err := tryFor(applyLimit, "env", append(command, args[1:]...)...)
	t.Logf("%s: ottla %s took %v", c.kind, args[0], time.Since(start).Round(time.Millisecond))
	var exit *exec.ExitError
	if errors.As(err, &exit) && exit.ExitCode() == wantCode {
		return out + err.Error()
	}
	if err != nil || wantCode != 0 {
		t.Fatalf("want exit code %d, got %v", wantCode, err)
	}
	return out
}

func writeResources(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "cluster.yaml")
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

func mustContain(t *testing.T, out string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(out, part) {
			t.Errorf("%q is not in:\n%s", part, cut(out))
		}
	}
}

// TestApplyCopiesACluster exports Ottla to Kafka, and that to a new Ottla.
func TestApplyCopiesACluster(t *testing.T) {
	setUp(t)
	suite.Slow(t)
	var text strings.Builder
	text.WriteString(appliedResources)
	for i := 1; i < appliedTopics; i++ {
		const topic = "  - {name: t-%d, partitions: 1, replicationFactor: 1, config: {retention.ms: %d}}\n"
		fmt.Fprintf(&text, topic, i, 1_000_000+i)
	}
	file := writeResources(t, text.String())
	var pruneAll []string
	for _, kind := range []string{"topics", "brokers", "groups", "users", "acls", "quotas"} {
		pruneAll = append(pruneAll, "--prune", kind+":*")
	}

	previous := ""
	for _, kind := range []string{"ottla", "kafka", "ottla"} {
		c := newApplyCluster(t, kind)
		c.ottla(t, annasPassword, 0, "apply", file, "--execute")
		if again := c.ottla(
			t, annasPassword, 0, append([]string{"apply", file, "--execute"}, pruneAll...)...,
		); again != "no changes\n" {
			t.Fatalf("%s: the second apply printed:\n%s", kind, cut(again))
		}
		exported := c.ottla(t, "", 0, "export")
		if n := strings.Count(exported, "replicationFactor: 1\n"); n != appliedTopics {
			t.Fatalf("%s: %d topics were exported", kind, n)
		}
		if previous != "" && exported != previous {
			t.Fatalf("%s: the export differs: %s", kind, difference(exported, previous))
		}
		previous = exported
		file = writeResources(t, exported)
		c.Kill()
	}
}

// TestApplyChangesACluster checks that both brokers give the same plans.
func TestApplyChangesACluster(t *testing.T) {
	setUp(t)
	suite.Slow(t)
	for _, kind := range []string{"ottla", "kafka"} {
		t.Run(kind, func(t *testing.T) {
			c := newApplyCluster(t, kind)
			apply := func(code int, text string, flags ...string) string {
				t.Helper()
				return c.ottla(t, "changed", code, append([]string{"apply", writeResources(t, text)}, flags...)...)
			}
			file := writeResources(t, appliedResources)
			c.ottla(t, annasPassword, 0, "apply", file, "--execute")
			mustContain(t, c.ottla(t, annasPassword, 0, "apply", file), "no changes\n")

			mustContain(t, apply(0, appliedResources, "--execute"), "SCRAM-SHA-256: [hidden] -> [hidden]",
				"applied 1 change")
			mustContain(t, apply(0, appliedResources), "no changes\n")

			mustContain(t,
				apply(1, "topics:\n- {name: a, config: {retention.mss: 1}}\n- {name: b, replicationFactor: 2}\n"+
					"groups: [{name: g, config: {consumer.session.timeout.ms: 1}}]\nquotas: [{user: u, config: {rate: 1}}]\n"+
					"brokers: [{id: 1, config: {node.id: 2}}]", "--execute"),
				"5 problems; nothing was changed",
				":2: topic a",
				"did you mean",
				":3: topic b",
				":4: group g",
				":5: quota",
				":6: broker 1",
			)

			anna := []string{
				"-X", "sasl.mechanism=SCRAM-SHA-512", "-X", "sasl.username=anna", "-X", "sasl.password=changed",
			}
			mustContain(t, apply(1, "topics: [{name: 010}]", anna...), "needs Describe on topic 010")
			mustContain(t, apply(3, "topics: [{name: t-1}]", anna...), "+ topic t-1", "not validated")

			const grown = "topics: [{name: 010, partitions: 4, config: {cleanup.policy: [delete, compact], retention.ms: %d}}]"
			if out := apply(0, fmt.Sprintf(grown, 864000001), "--execute"); strings.Contains(out, "DELETES") {
				t.Errorf("a retention above the broker's default was marked:\n%s", out)
			}
			mustContain(t, apply(3, fmt.Sprintf(grown, 1)), "DELETES DATA")

			const nothing = "{topics: [], brokers: [], groups: [], users: [], acls: [], quotas: []}"
			flags := []string{"--execute", "--accept-loss"}
			for _, kind := range []string{"topics", "brokers", "groups", "users", "acls", "quotas"} {
				flags = append(flags, "--prune", kind+":*")
			}
			mustContain(t, apply(0, nothing, flags...), "applied 13 changes")
			mustContain(t, apply(0, nothing, flags...), "no changes\n")
		})
	}
}

// TestApplyDoesNotCloseAnOpenCluster checks that both brokers reveal enough of their authorizer's settings. Under
// allow.everyone.if.no.acl.found, the first ACL of the cluster takes all rights to it from the other users.
func TestApplyDoesNotCloseAnOpenCluster(t *testing.T) {
	setUp(t)
	suite.Slow(t)
	file := writeResources(t, `acls: [{principal: "User:other", cluster: true, operations: describe}]`)
	for _, kind := range []string{"ottla", "kafka"} {
		c := newApplyCluster(t, kind, "allow.everyone.if.no.acl.found=true", "super.users=User:ANONYMOUS")
		if kind == "ottla" {
			mustContain(t, c.ottla(t, "", 1, "apply", file, "--execute"),
				"User:admin, who runs this command, would lose Alter")
		} else { // Kafka hides who the super users are
			mustContain(t, c.ottla(t, "", 3, "apply", file), "unless User:admin is a super user")
		}
		c.Kill()
	}
}
