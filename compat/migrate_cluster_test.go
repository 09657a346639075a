package compat_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// A kafkaLayout describes the Apache Kafka cluster that a migration starts from.
type kafkaLayout struct {
	version  string
	dynamic  bool // kraft.version 1 instead of controller.quorum.voters
	separate bool // three controllers and three brokers, instead of three combined nodes
	secure   bool // SASL over TLS on all listeners, and ACLs
}

// A machine is one node of a cluster that is being migrated. Its directory holds server.properties.
type machine struct {
	*process.Process          // the latest one
	program            string // what that process is: "kafka" or "ottla"
	id                 int
	dir                string
	client, controller string // the addresses of its roles; "" without the role
}

// A fleet is a cluster that is being migrated.
type fleet struct {
	kafkaLayout
	t        *testing.T
	dir      string
	machines []*machine
}

// directoryID returns the metadata directory ID of an initial controller.
func directoryID(node int) string { return fmt.Sprintf("MigratedController%03dA", node) }

// newFleet formats and starts a Kafka cluster.
func newFleet(t *testing.T, layout kafkaLayout) *fleet {
	t.Helper()
	f := &fleet{kafkaLayout: layout, t: t, dir: t.TempDir()}
	if f.secure {
		output(t, testbed.CoreOttla(t), "tls", "init", f.path("tls"), "--node", "node=127.0.0.1")
	}
	for id := 1; id <= 3; id++ {
		m := f.add(id)
		m.controller = testbed.FreeAddr(t)
		if f.separate {
			m = f.add(id + 10)
		}
		m.client = testbed.FreeAddr(t)
	}
	for _, m := range f.machines {
		f.write(filepath.Join(m.dir, "server.properties"), f.properties(m)...)
		f.format(m)
	}
	for _, m := range f.machines {
		f.start(m, "kafka")
	}
	for _, user := range []string{"admin", "app"} {
		f.write(f.path(user+".properties"), f.clientProperties(user)...)
	}
	wait.Within(t, 3*time.Minute, "the creation of the topic", func() error {
		for _, m := range f.brokers() {
			m.AwaitListener(t, m.client)
		}
		// An attempt that has timed out may have created the topic.
		_, err := f.try("topic create orders --if-not-exists --partitions 3 --replication-factor 3 " +
			"--config retention.ms=86400000")
		return err
	})
	return f
}

func (f *fleet) path(name string) string { return filepath.Join(f.dir, name) }

func (f *fleet) add(id int) *machine {
	m := &machine{id: id, dir: f.path(fmt.Sprint("node-", id))}
	if err := os.Mkdir(m.dir, 0o755); err != nil {
		f.t.Fatal(err)
	}
	f.machines = append(f.machines, m)
	return m
}

func (f *fleet) write(name string, lines ...string) {
	if err := os.WriteFile(name, []byte(strings.Join(lines, "\n")+"\n"), 0o755); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fleet) brokers() []*machine {
	return slices.DeleteFunc(slices.Clone(f.machines), func(m *machine) bool { return m.client == "" })
}

// controllers formats each controller, and joins the results with commas.
func (f *fleet) controllers(format func(*machine) string) string {
	var all []string
	for _, m := range f.machines {
		if m.controller != "" {
			all = append(all, format(m))
		}
	}
	return strings.Join(all, ",")
}

func (f *fleet) properties(m *machine) []string {
	var roles, listeners []string
	if m.client != "" {
		roles = append(roles, "broker")
		listeners = append(listeners, "CLIENT://"+m.client)
	}
	if m.controller != "" {
		roles = append(roles, "controller")
		listeners = append(listeners, "CONTROLLER://"+m.controller)
	}
	quorum := "controller.quorum.voters=" + f.controllers(func(m *machine) string {
		return fmt.Sprintf("%d@%s", m.id, m.controller)
	})
	if f.dynamic {
		quorum = "controller.quorum.bootstrap.servers=" + f.controllers(func(m *machine) string { return m.controller })
	}
	lines := []string{
		"process.roles=" + strings.Join(roles, ","),
		fmt.Sprint("node.id=", m.id),
		quorum,
		"listeners=" + strings.Join(listeners, ","),
		"controller.listener.names=CONTROLLER",
		"inter.broker.listener.name=CLIENT",
		"log.dirs=" + filepath.Join(m.dir, "data-1") + "," + filepath.Join(m.dir, "data-2"),
		"default.replication.factor=3",
		"min.insync.replicas=2",
		"offsets.topic.num.partitions=3",
		"transaction.state.log.num.partitions=3",
		"group.initial.rebalance.delay.ms=0",
		"log.cleaner.dedupe.buffer.size=4194304", // the default does not fit the small heap
	}
	if !f.secure {
		return append(lines, "listener.security.protocol.map=CLIENT:PLAINTEXT,CONTROLLER:PLAINTEXT")
	}
	return append(lines,
		"listener.security.protocol.map=CLIENT:SASL_SSL,CONTROLLER:SASL_SSL",
		"ssl.keystore.type=PEM",
		"ssl.keystore.location="+f.path("tls/node.pem"),
		"ssl.truststore.type=PEM",
		"ssl.truststore.location="+f.path("tls/ca.pem"),
		"sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512",
		"listener.name.client.sasl.enabled.mechanisms=SCRAM-SHA-512",
		"listener.name.client.scram-sha-512.sasl.jaas.config="+scramLogin("node"),
		"sasl.mechanism.controller.protocol=PLAIN",
		"listener.name.controller.sasl.enabled.mechanisms=PLAIN",
		"listener.name.controller.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule "+
			fmt.Sprintf(`required username="node" password=%[1]q user_node=%[1]q;`, passwordOf("node")),
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users=User:node;User:admin",
	)
}

func scramLogin(user string) string {
	return fmt.Sprintf("org.apache.kafka.common.security.scram.ScramLoginModule required username=%q password=%q;",
		user, passwordOf(user))
}

func (f *fleet) clientProperties(user string) []string {
	var servers []string
	for _, m := range f.brokers() {
		servers = append(servers, m.client)
	}
	lines := []string{"bootstrap.servers=" + strings.Join(servers, ",")}
	if !f.secure {
		return lines
	}
	return append(lines,
		"security.protocol=SASL_SSL",
		"ssl.truststore.type=PEM",
		"ssl.truststore.location="+f.path("tls/ca.pem"),
		"sasl.mechanism=SCRAM-SHA-512",
		"sasl.jaas.config="+scramLogin(user),
	)
}

// jvm returns the arguments that run a class of the fleet's Kafka release with little CPU and memory.
func (f *fleet) jvm(class string, args ...string) []string {
	return append([]string{
		"-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto",
		"-Dlog4j2.configurationFile=" + repoFile(f.t, "java/log4j2.xml"),
		"-cp", jars(f.t, "kafka_2.13", f.version), class,
	}, args...)
}

func (f *fleet) format(m *machine) {
	args := []string{"format", "-t", kafkaCluster, "-c", filepath.Join(m.dir, "server.properties")}
	switch {
	case f.dynamic && m.controller != "":
		args = append(args, "--initial-controllers", f.controllers(func(m *machine) string {
			return fmt.Sprintf("%d@%s:%s", m.id, m.controller, directoryID(m.id))
		}))
	case f.dynamic:
		args = append(args, "--no-initial-controllers")
	}
	for _, user := range []string{"node", "admin", "app"} {
		args = append(args, "--add-scram", fmt.Sprintf("SCRAM-SHA-512=[name=%s,password=%s]", user, passwordOf(user)))
	}
	output(f.t, java(f.t), f.jvm("kafka.tools.StorageTool", args...)...)
}

// start starts Kafka or Ottla on a machine, with the same properties file.
func (f *fleet) start(m *machine, name string) {
	properties := filepath.Join(m.dir, "server.properties")
	m.program = name
	if name == "kafka" {
		m.Process = launch(f.t, java(f.t), f.jvm("kafka.Kafka", properties)...)
		return
	}
	m.Process = launch(f.t, testbed.CoreOttla(f.t), "serve", properties,
		"--set", "ottla.http.listener="+testbed.FreeAddr(f.t))
}

// shell returns the arguments of sh that run a command line on a machine, as the administrator.
func (f *fleet) shell(m *machine, line string) []string {
	path := f.path("bin") + ":" + filepath.Dir(testbed.CoreOttla(f.t)) + ":$PATH"
	script := fmt.Sprintf("cd %s && export PATH=%s OTTLA_COMMAND_CONFIG=%s && exec %s",
		m.dir, path, f.path("admin.properties"), line)
	return []string{"-c", script}
}

// try runs ottla with the arguments in a line, on the first machine.
func (f *fleet) try(line string) (string, error) {
	return try("sh", f.shell(f.machines[0], "ottla "+line)...)
}

func (f *fleet) ottla(line string) string {
	f.t.Helper()
	return output(f.t, "sh", f.shell(f.machines[0], "ottla "+line)...)
}

// awaitSameMetadata waits until each broker has applied the metadata that any of them has now. It needs
// plaintext listeners.
func (f *fleet) awaitSameMetadata(brokers []*machine) {
	var newest int64
	for _, m := range slices.Concat(brokers, brokers) { // the first round finds the newest offset
		peer := &peerBroker{
			broker:    &broker{Node: process.NewNode(m.dir, m.client)},
			listeners: map[string]string{"broker": m.client},
		}
		s := peer.side("")
		wait.For(f.t, "the newest metadata", func() error { return s.reach(newest, time.Second) })
		offset, err := s.metadataOffset("broker")
		s.close()
		if err != nil {
			f.t.Fatal(err)
		}
		newest = max(newest, offset)
	}
}
