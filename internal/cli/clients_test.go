package cli_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// securedCluster has two brokers, which share one SASL listener with the users admin and app.
type securedCluster struct{ *memcluster.Cluster }

func startSecured(t *testing.T) securedCluster {
	c := memcluster.Start(t, 1, memcluster.Props{
		"listener.security.protocol.map":       "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
		"inter.broker.listener.name":           "PLAINTEXT",
		"sasl.enabled.mechanisms":              "PLAIN",
		"sasl.mechanism.inter.broker.protocol": "PLAIN",
		"authorizer.class.name":                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":                          "User:admin;User:ANONYMOUS",

		"listener.name.plaintext.plain.sasl.jaas.config": "org.apache.kafka.common.security.plain.PlainLoginModule " +
			`required username="admin" password="secret" user_admin="secret" user_app="secret";`,
	})
	c.Start(c.Add(2, memcluster.Broker))
	return securedCluster{c}
}

// run returns the stdout and stderr of a command.
func (c securedCluster) run(user, line string) string {
	var out strings.Builder
	line += " -b n1:9092 -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.password=secret"
	cli.RunContext(c.T.Context(), command.Host{
		Args: strings.Fields(line + " -X sasl.username=" + user),
		In:   strings.NewReader(""), Out: &out, Err: &out, Dial: c.Net.Dialer(memcluster.ClientHost),
	})
	return out.String()
}

// await repeats a command as admin until each pattern matches a line of its output, and returns that output.
func (c securedCluster) await(line string, patterns ...string) (out string) {
	c.T.Helper()
	wait.For(c.T, line, func() error {
		out = c.run("admin", line)
		for _, pattern := range patterns {
			if !regexp.MustCompile("(?m)^" + pattern).MatchString(out) {
				return fmt.Errorf("no line matches %q:\n%s", pattern, out)
			}
		}
		return nil
	})
	return out
}

func (c securedCluster) app(clientID, password string, opts ...kgo.Opt) *kgo.Client {
	return c.Client(append(opts, kgo.ClientID(clientID), kgo.RequestRetries(0), kgo.DisableIdempotentWrite(),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.SASL(plain.Auth{User: "app", Pass: password}.AsMechanism()))...)
}

func TestTopNamesBusyAndRejectedClients(t *testing.T) {
	t.Parallel()
	c := startSecured(t)
	c.await("topic create app-t --replication-factor 2 --config cleanup.policy=compact", "created")
	c.run("admin", "acl add --principal User:app --operation write --topic app-t")
	c.run("admin", "acl add --principal User:app --operation describe --topic app-typo")
	c.run("admin", "quota set producer_byte_rate=100 --client greedy")
	write := func(client *kgo.Client, key []byte, size int) error {
		record := &kgo.Record{Topic: "app-t", Key: key, Value: make([]byte, size)}
		return client.ProduceSync(c.Context(), record).FirstErr()
	}
	// The ID of a follower does not hide an application.
	heavy := c.app("broker-7-fetcher-0", "secret")
	wait.For(t, "a write", func() error { return write(heavy, []byte("k"), 900_000) })
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	c.app("exporter", "secret", kgo.RequiredAcks(kgo.NoAck())).Produce(ctx, &kgo.Record{Topic: "app-t"}, nil)
	wait.For(t, "a throttled write", func() error { // the quota may reach the broker after the first write
		err := write(c.app("greedy", "secret"), []byte("k"), 1500)
		if out := c.run("admin", "top --clients"); !strings.Contains(out, "THROTTLED") {
			return errors.Join(err, errors.New(out))
		}
		return nil
	})
	if c.app("forgetful", "wrong").Ping(ctx) == nil {
		t.Error("a wrong password works")
	}
	lookup := kmsg.NewPtrMetadataRequest()
	lookup.Topics = []kmsg.MetadataRequestTopic{{Topic: new("app-typo")}, {Topic: new("payroll")}}
	if _, err := lookup.RequestWith(ctx, c.app("curious", "secret")); err != nil {
		t.Fatal(err)
	}

	out := c.await("top --every 100ms",
		`client\tbroker-7-fetcher-0\tUser:app\t`, `user\tUser:app\t`, `address\t\S+\t`,
		`traffic\tbetween brokers\t\S+\t.*\t[\d.]+ [kM]B$`,
		`rejected\texporter\tINVALID_RECORD\tapp-t\t1\tUser:app\t\S+\tProduce \(acks=0\)\t.*no key`,
		`rejected\tgreedy\tTHROTTLED\t`, `rejected\tforgetful\tSASL_AUTHENTICATION_FAILED\t-\t\d+\t-\t`,
		`rejected\tcurious\tUNKNOWN_TOPIC_OR_PARTITION\tapp-typo\t`,
		`rejected\tcurious\tTOPIC_AUTHORIZATION_FAILED\tpayroll\t`)
	if regexp.MustCompile(`client\t(ottla|broker-[12]\S*)\tUser|ANONYMOUS|missing|approximate`).MatchString(out) {
		t.Errorf("top has printed\n%s", out)
	}
	const logged = "dropped a write with acks=0"
	lines := strings.Join(append(c.Node(1).Logged(logged), c.Node(2).Logged(logged)...), "")
	if !strings.Contains(lines, "topic=app-t reason=INVALID_RECORD") ||
		!strings.Contains(lines, "user=User:app client_id=exporter address=") {
		t.Errorf("the log has %q", lines)
	}
	if out := c.run("app", "top --clients"); !strings.Contains(out, "Describe") || strings.Contains(out, "exporter") {
		t.Errorf("without a right, top has printed\n%s", out)
	}
	c.Stop(c.Node(2))
	c.await("top --clients", "ottla: warning: broker 2 is missing from the figures of clients", `user\tUser:admin\t`)
}

func TestTopReportsABrokerThatCountsNoClients(t *testing.T) {
	t.Parallel()
	s, p := behindProxy(t)
	changing(p, func(resp *kmsg.DescribeLogDirsResponse) { resp.UnknownTags = kmsg.Tags{} })
	s.want("top --clients -b "+p.addr,
		0, "", ".*broker 1 is missing from the figures of clients: .*does not count clients.*")
}

func TestDoctorWarnsOfRejectedWrites(t *testing.T) {
	t.Parallel()
	s := oneNode(t)
	s.want("topic create t --config cleanup.policy=compact", 0, "created.*", "")
	s.feed(t.Context(), strings.NewReader("no key\n"), "produce", "t", "-X", "client.id=exporter")
	s.eventually("doctor --for 1ms "+t.TempDir(),
		`.*warn\t1 write of client "exporter" .* "t" rejected.*INVALID_RECORD.*`)
	if out, _, _ := s.run("top --clients"); strings.Count(out, "rejected\t") != 1 {
		t.Errorf("doctor's own lookups of topics count as rejections:\n%s", out)
	}
}
