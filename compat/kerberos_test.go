package compat_test

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// kdc is MIT's KDC for the realm OTTLA.TEST, on loopback.
type kdc struct {
	dir string
	env []string // the arguments of env(1) that make a program use this KDC only
}

func (k *kdc) path(name string) string { return filepath.Join(k.dir, name) }

func (k *kdc) write(t *testing.T, name, text string) string {
	t.Helper()
	if err := os.WriteFile(k.path(name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return k.path(name)
}

// run runs a program with the KDC's environment.
func (k *kdc) run(args ...string) (string, error) { return try("env", slices.Concat(k.env, args)...) }

func (k *kdc) must(t *testing.T, args ...string) string {
	t.Helper()
	out, err := k.run(args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// newKDC starts a KDC and writes NAME.keytab for each principal NAME or NAME/host.
func newKDC(t *testing.T, principals ...string) *kdc {
	server := testbed.Program(t, "krb5kdc")
	addr := testbed.FreeAddr(t)
	k := &kdc{dir: t.TempDir()}
	k.env = []string{
		"KRB5CCNAME=FILE:" + k.path("cache"),
		"KRB5_CONFIG=" +
			k.write(t, "krb5.conf",
				"[libdefaults]\n default_realm = OTTLA.TEST\n dns_lookup_kdc = false\n dns_lookup_realm = false\n"+
					" dns_canonicalize_hostname = false\n rdns = false\n qualify_shortname = \"\"\n"+
					" udp_preference_limit = 1\n[realms]\n OTTLA.TEST = {\n  kdc = "+
					addr+"\n }\n"),
		"KRB5_KDC_PROFILE=" +
			k.write(t, "kdc.conf", fmt.Sprintf("[kdcdefaults]\n kdc_listen = %[1]s\n kdc_tcp_listen = %[1]s\n"+
				"[realms]\n OTTLA.TEST = {\n  database_name = %[2]s/db\n  key_stash_file = %[2]s/stash\n }\n[logging]\n default = STDERR\n",
				addr,
				k.dir)),
	}
	k.must(t, testbed.Program(t, "kdb5_util"), "create", "-s", "-P", "master")
	for _, p := range principals {
		name, _, _ := strings.Cut(p, "/")
		k.must(t, testbed.Program(t, "kadmin.local"), "addprinc", "+requires_preauth", "-randkey", p)
		k.must(t, "kadmin.local", "ktadd", "-k", k.path(name+".keytab"), p)
	}
	launch(t, "env", slices.Concat(k.env, []string{server, "-n"})...).AwaitListener(t, addr)
	return k
}

// login returns the JAAS login module of a principal.
func (k *kdc) login(principal string) string {
	name, _, _ := strings.Cut(principal, "/")
	return fmt.Sprintf(
		`com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true keyTab="%s" principal="%s@OTTLA.TEST";`,
		k.path(name+".keytab"), principal)
}

// client returns a client properties file for a principal.
func (k *kdc) client(t *testing.T, principal string) string {
	return k.write(t, principal+".properties",
		"security.protocol=SASL_PLAINTEXT\nsasl.kerberos.service.name=kafka\nsasl.jaas.config="+k.login(principal)+"\n")
}

// node writes the properties of a combined node whose listeners all use Kerberos.
func (k *kdc) node(t *testing.T, kind string, id int, controllers []string) *broker {
	var voters []string
	for i, addr := range controllers {
		voters = append(voters, fmt.Sprintf("%d@%s", i+1, addr))
	}
	b := newNode(t, kind, onLocalhost(t))
	text := strings.Join([]string{
		"process.roles=broker,controller",
		fmt.Sprint("node.id=", id),
		"controller.quorum.voters=" + strings.Join(voters, ","),
		"listeners=CLIENTS://" + b.Addr + ",CONTROLLER://" + controllers[id-1], "controller.listener.names=CONTROLLER",
		"listener.security.protocol.map=CLIENTS:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
		"inter.broker.listener.name=CLIENTS",
		"log.dirs=" + b.Data, "sasl.kerberos.service.name=kafka", "connections.max.reauth.ms=3000",
		"sasl.kerberos.principal.to.local.rules=RULE:[1:$1@$0](Alice@OTTLA.TEST)s/@.*///L,DEFAULT",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users=User:kafka;User:alice",
	}, "\n")
	b.configure(t, text)
	return b
}

// onLocalhost returns a free address with the host name of the service principal.
func onLocalhost(t *testing.T) string {
	_, port, _ := net.SplitHostPort(testbed.FreeAddr(t))
	return "localhost:" + port
}

func TestKerberos(t *testing.T) {
	setUp(t)
	suite.Slow(t)
	k := newKDC(t, "kafka/localhost", "Alice", "bob")
	jaas := "-Djava.security.auth.login.config=" +
		k.write(t, "jaas.conf", "KafkaServer {\n"+k.login("kafka/localhost")+"\n};\n")
	krb5 := "-Djava.security.krb5.conf=" + k.path("krb5.conf")
	ottla := testbed.CoreOttla(t)
	alice := k.client(t, "Alice")
	controllers := []string{onLocalhost(t), onLocalhost(t)}
	var nodes []*broker
	for id := range controllers {
		node := k.node(t, "ottla", id+1, controllers)
		node.in = []string{"env", "KAFKA_OPTS=" + jaas + " " + krb5}
		node.launch(t)
		nodes = append(nodes, node)
	}
	b := nodes[len(nodes)-1]
	// The topic needs both brokers, and acks=all needs replication between them.
	wait.For(t, "the creation of the topic", func() error {
		_, err := k.run(ottla, "topic", "create", "t", "--replication-factor", "2", "-c", "min.insync.replicas=2",
			"-b", b.Addr, "--command-config", alice)
		return err
	})
	t.Run("librdkafka", func(t *testing.T) {
		k.must(t, testbed.Program(t, "kinit"), "-kt", k.path("Alice.keytab"), "Alice")
		kcat := []string{
			testbed.Program(t, "kcat"), "-b", b.Addr, "-t", "t", "-X", "security.protocol=SASL_PLAINTEXT", "-X",
			"sasl.kerberos.min.time.before.relogin=0",
		}
		k.must(t, append(kcat, "-P", "-l", k.write(t, "input", "from kcat\n"))...)
		if out := k.must(t, append(kcat, "-C", "-e", "-q")...); !strings.Contains(out, "from kcat") {
			t.Errorf("kcat consumed %q", out)
		}
		cache := k.write(t, "cache.properties", "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=GSSAPI\n")
		out := k.must(t, ottla, "consume", "t", "--end", "-b", b.Addr, "--command-config", cache)
		if !strings.Contains(out, "from kcat") {
			t.Errorf("with the ticket cache, ottla consumed %q", out)
		}
	})
	t.Run("Java", func(t *testing.T) { // runs for longer than a session
		args := slices.Insert(kafkaTool(t, "VerifiableProducer").process(t), 1, krb5)
		out := k.must(t,
			append(args, "--bootstrap-server", b.Addr, "--topic", "t", "--max-messages", "10", "--throughput", "2",
				"--producer.config", alice)...)
		if n := strings.Count(out, "producer_send_success"); n != 10 {
			t.Errorf("%d of 10 records were acknowledged:\n%s", n, out)
		}
	})
	t.Run("ACLs apply to the short name", func(t *testing.T) {
		_, err := k.run(ottla, "topic", "create", "bobs", "-b", b.Addr, "--command-config", k.client(t, "bob"))
		if err == nil || !strings.Contains(err.Error(), "TOPIC_AUTHORIZATION_FAILED") {
			t.Errorf("bob was not denied: %v", err)
		}
		// The active controller logs the denial, and either node can win the election.
		namesBob := func(node *broker) bool { return strings.Contains(node.Output(), "User:bob") }
		if !slices.ContainsFunc(nodes, namesBob) {
			t.Error("no node has logged a denial of User:bob")
		}
	})
	t.Run("against Apache Kafka", func(t *testing.T) {
		b := k.node(t, "kafka", 1, []string{onLocalhost(t)})
		formatKafka(t, b)
		b.launchWith(
			t, java(t), "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
			jaas, krb5,
			"-cp", jars(t, "kafka_2.13", serverVersion), "-Dlog4j2.configurationFile="+repoFile(t, "java/log4j2.xml"),
			"kafka.Kafka", b.Properties,
		)
		b.AwaitListener(t, b.Addr)
		wait.For(t, "the creation of the topic", func() error {
			_, err := k.run(ottla, "topic", "create", "t", "-b", b.Addr, "--command-config", alice)
			return err
		})
	})
}
