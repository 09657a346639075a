package streamscmd

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlaclient"
	"ottla.dev/ottla/ottlatest"
	"ottla.dev/ottla/streams"
)

// securedNode is a node with SCRAM and ACLs. Its users' client settings are in files named after them.
type securedNode struct {
	t         *testing.T
	addr, dir string
}

func newSecuredNode(t *testing.T) securedNode {
	c := ottlatest.NewCluster(t,
		ottlatest.Property("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"),
		ottlatest.Property("inter.broker.listener.name", "PLAINTEXT"),
		ottlatest.Property("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
		ottlatest.Property("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-512"),
		ottlatest.Property("listener.name.plaintext.scram-sha-512.sasl.jaas.config",
			`org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="example";`),
		ottlatest.Property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
		ottlatest.Property("super.users", "User:admin;User:ANONYMOUS"),
		ottlatest.Property("ottla.initial.users", "SCRAM-SHA-512=[name=admin,password=example]"),
		ottlatest.Property("offsets.topic.num.partitions", "1"),
		ottlatest.Property("transaction.state.log.num.partitions", "1"),
		ottlatest.Property("group.initial.rebalance.delay.ms", "0"))
	n := securedNode{t, c.Bootstrap()[0], t.TempDir()}
	admin := `{"kafka": {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512",
		"sasl.username": "admin", "sasl.password": "example", "bootstrap.servers": "` + n.addr + `"}}`
	if err := os.WriteFile(n.settings("admin"), []byte(admin), 0o600); err != nil {
		t.Fatal(err)
	}
	return n
}

func (n securedNode) settings(user string) string { return filepath.Join(n.dir, user+".json") }

// run runs a command that must succeed, and returns its standard output and error.
func (n securedNode) run(user, line string, more ...string) (stdout, stderr string) {
	n.t.Helper()
	var out, errs strings.Builder
	args := append(append(strings.Fields(line), more...), "-b", n.addr, "--command-config", n.settings(user))
	if cli.Run(command.Host{Args: args, In: strings.NewReader("a b a\n"), Out: &out, Err: &errs, Streams: New}) != 0 {
		n.t.Fatalf("%s: %s", line, &errs)
	}
	return out.String(), errs.String()
}

func (n securedNode) login(user string) []kgo.Opt {
	n.t.Helper()
	settings, err := ottlaclient.Load(n.settings(user))
	if err != nil {
		n.t.Fatal(err)
	}
	return settings.Kafka
}

func TestAppCreateAllowsARunAndAReset(t *testing.T) {
	t.Run("names", func(t *testing.T) { runAndReset(t, "words-by-word-repartition,words-joined-changelog") })
	t.Run("prefix", func(t *testing.T) {
		runAndReset(t, "words-*", `start with "words-": words-out`, "the ACLs of User:europe")
	})
}

func runAndReset(t *testing.T, internalTopics string, wantWarnings ...string) {
	n := newSecuredNode(t)
	n.run("admin", "topic create lines words-out words-eu-counts-changelog")
	n.run("admin", "produce lines")
	n.run("admin", "acl add --principal User:europe --operation write --topic words-eu- --prefix")
	admin, err := kgo.NewClient(n.login("admin")...)
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	offsets := kadm.Offsets{}
	offsets.AddOffset("lines", 0, 0, -1)
	if err := kadm.NewClient(admin).CommitAllOffsets(t.Context(), "words-eu", offsets); err != nil {
		t.Fatal(err)
	}

	_, report := n.run("admin", "app create counter --streams words --consume lines --produce words-out",
		"--internal-topics", internalTopics, "--registry", "http://127.0.0.1:1", "--file", n.settings("counter"))
	for _, want := range wantWarnings {
		if !strings.Contains(report, want) {
			t.Errorf("no warning %q in:\n%s", want, report)
		}
	}
	if strings.Contains(report, `GROUP "counter"`) {
		t.Errorf("the application has got the default group too:\n%s", report)
	}
	wait.For(t, "the login of the new user", func() error {
		client, err := kgo.NewClient(n.login("counter")...)
		if err != nil {
			return err
		}
		defer client.Close()
		return client.Ping(t.Context())
	})

	b := streams.NewBuilder()
	lines := streams.From(b, streams.NewTopic("lines", streams.String, streams.String))
	streams.GroupBy(streams.FlatMapValues(lines, strings.Fields), "by-word", func(_, word string) string {
		return word
	}).
		Reduce("joined", func(all, word string) string { return all + word }).
		Stream().To(streams.NewTopic("words-out", streams.String, streams.String))
	var warnings strings.Builder // a denied purge of a repartition topic is only logged
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	err = streams.Run(ctx, b, streams.Config{
		ID:       "words",
		Client:   n.login("counter"),
		StateDir: t.TempDir(),
		ToEnd:    true,
		Logger:   slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	if err != nil || strings.Contains(warnings.String(), "AUTHORIZATION") {
		t.Fatalf("the run has failed: %v\n%s", err, &warnings)
	}
	if out, _ := n.run("admin", "consume words-out --end"); out != "a\nb\naa\n" {
		t.Errorf("the output is %q", out)
	}

	const want = "group\twords\ntopic\twords-by-word-repartition\ntopic\twords-joined-changelog\n"
	if deleted, _ := n.run("counter", "streams reset words --execute"); deleted != want {
		t.Errorf("the reset has deleted:\n%swant:\n%s", deleted, want)
	}
}
