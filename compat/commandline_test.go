package compat_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
)

// notOnKafka is in the error of a command that needs a broker of Ottla.
const notOnKafka = "the broker does not support this operation: it is Apache Kafka"

// The ./ottla examples from the docs, and some additional commands, run against an Apache Kafka
// node. Each must print its essential result.
func TestCommandLineWorksWithKafka(t *testing.T) {
	fullOnly(t)
	b := newBrokerOf(t, "kafka", quickIdle)
	p, err := newPeer(b)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, target := range map[string]string{"ottla": testbed.CoreOttla(t), "ottla-data": b.Data} {
		if err := os.Symlink(target, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	first := newClient(t, b.Addr)
	awaitCoordinators(t, first)
	first.Close()
	typed := func(line, want string) {
		t.Helper()
		p.awaitMetadata(t)
		cmd := exec.Command("sh", "-ec", line)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "OTTLA_BOOTSTRAP_SERVER="+b.Addr,
			"HOME="+dir, "XDG_CONFIG_HOME="+filepath.Join(dir, ".config"))
		out, err := cmd.CombinedOutput()
		failed := err != nil
		if failed != (want == notOnKafka) || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v; it printed\n%s\nand should %q", line, err, out, want)
		}
	}

	wants := map[string]string{
		"./ottla consume orders --end --output '{partition}/{offset} {key}: {value}'": "1/0 anna: 3 apples\n",
		"./ottla consume people --end --value-as json --output '{value.who}'":         "anna\notto\n",
		"./ottla consume load --end --from 10m --count 5 --output json":               `"offset":4,`,
		"./ottla consume __consumer_offsets --end": "OffsetCommit group=readers " +
			"topic=orders partition=0: offset=0",
		"./ottla topic list --profile test": "copy\t1\t1\nload\t1\t1\n" +
			"orders\t3\t1\npeople\t1\t1\n",
		"./ottla top --every 1s":        "\ntopic\tload\t1\t",
		"./ottla doctor ottla-data":     "checked: 1 broker, ",
		"./ottla group describe ledger": "group\tledger\tclassic\tEmpty\t-\t1\t97\t0\t1\n",
		"./ottla group reset-offsets ledger --all-topics --shift-by 10 --execute": "\t3\t13\n",
		"./ottla group explain ledger":                                            "it is 97 records behind",
		"./ottla dump -r ottla-data/__consumer_offsets-*": " OffsetCommit group=ledger " +
			"topic=payments partition=0: offset=",
		"./ottla group delete ledger":          "deleted ledger\n",
		"./ottla config describe topic clicks": "retention.ms\t86400000\ttopic\t604800000\n",
		"./ottla topic delete clicks":          "deleted clicks\n",
		"./ottla topic list --deleted":         notOnKafka,
		"./ottla topic undelete clicks":        notOnKafka,
	}
	for _, page := range []string{"command-line.md", "groups.md", "retention.md"} {
		for _, line := range commandsOnPage(t, page) {
			typed(strings.ReplaceAll(line, "localhost:9092", b.Addr), wants[line])
			delete(wants, line)
			if line == "./ottla topic undelete clicks" { // the page goes on with that topic
				typed("./ottla topic create clicks", "clicks")
			}
		}
	}
	for line := range wants {
		t.Errorf("no page has %s", line)
	}

	cl := newClient(t, b.Addr, kgo.TransactionalID("payer"), kgo.DefaultProduceTopic("people"))
	defer cl.Close()
	if err := cl.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	if err := cl.ProduceSync(context.Background(), kgo.StringRecord("never paid")).FirstErr(); err != nil {
		t.Fatal(err)
	}
	for _, c := range [][2]string{
		{"./ottla group list", "readers\tclassic\t-\tEmpty\t1\n"},
		{"./ottla txn list", "payer\t"},
		{"./ottla txn explain people-0", "payer"},
		{"./ottla txn abort payer", "payer"},
		{"./ottla txn explain people-0", "people-0 has no open transaction"},

		{"./ottla topic alter orders --config retention.ms=86400000", "topic orders: set retention.ms to 86400000\n"},
		{
			"./ottla topic describe orders",
			"config\torders\tretention.ms\t86400000\ttopic\t604800000\npartition\torders\t0\t1\t",
		},
		{"./ottla config set cluster log.cleaner.threads=2", "cluster: set log.cleaner.threads to 2\n"},
		{"./ottla config describe broker 1 log.cleaner.threads", "log.cleaner.threads\t2\tcluster\t"},
		{"./ottla cluster status", "broker\t1\t" + b.Addr + "\t-\tlive\t"},
		{"./ottla cluster status", "\ncontroller\t1\tactive\t"},
		{"./ottla broker list", "1\t" + b.Addr + "\t-\tlive\t"},
		{"./ottla broker describe 1", "config\tnode.id\t1\tfile\t"},
		{"./ottla cluster health", "the cluster is healthy: 1 broker, "},

		{"echo 'wonder land' | ./ottla user create alice", "alice can log in with SCRAM-SHA-512\n"},
		{"./ottla user list", "alice\tSCRAM-SHA-512\t4096\n"},
		{"./ottla user delete alice", "deleted 1 credential of alice\n"},
		{
			"./ottla quota set --user alice producer_byte_rate=1048576",
			"set producer_byte_rate of {user=alice} to 1048576\n",
		},
		{"./ottla quota list", "alice\t-\t-\tproducer_byte_rate\t1048576\n"},
		{"./ottla quota remove --user alice producer_byte_rate", "removed producer_byte_rate of {user=alice}\n"},

		{"./ottla bench produce load --warmup 0s --time 1s", "throughput\t"},
		{"./ottla bench consume load --warmup 0s --time 1s", "throughput\t"},
		{"./ottla topic delete orders load", "deleted load\n"},
	} {
		typed(c[0], c[1])
	}
}

// commandsOnPage returns the lines that run ./ottla in a page's plain code blocks.
func commandsOnPage(t *testing.T, page string) (lines []string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "docs", "users", page))
	if err != nil {
		t.Fatal(err)
	}
	text = regexp.MustCompile(`(?m)(^|\| )ottla `).ReplaceAll(text, []byte("$1./ottla ")) // the installed program
	for i, block := range strings.Split(string(text), "```") {
		if i%2 == 0 || !strings.HasPrefix(block, "\n") { // prose, or a code block with a language tag
			continue
		}
		for line := range strings.Lines(block) {
			if strings.Contains(line, "./ottla ") {
				lines = append(lines, strings.TrimSpace(line))
			}
		}
	}
	return lines
}
