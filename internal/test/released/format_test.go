package released_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/memnet"
)

const (
	// format1Archive is the archive of test data in disk format version 1. It has a
	// server.properties and a data directory under both killed/ (after kill -9) and clean/ (the
	// same data after a restart and a clean shutdown).
	format1Archive = "testdata/format1.tar.gz"
	// format1State is the file with the state that the released Ottla binary reported for the data
	// in format1Archive.
	format1State = "testdata/format1.txt"

	password      = "example" // password of both SCRAM users
	pendingOffset = 4         // offset that the open transaction commits for the group "simple"
)

func TestFormat1Opens(t *testing.T) {
	for _, name := range []string{"clean", "killed"} {
		t.Run(name, func(t *testing.T) {
			dir, written := extract(t, format1Archive, name)
			checkFiles(t, dir, name == "clean")
			continueFrom(t, dir, written, readLines(t, format1State))
		})
	}
}

// continueFrom checks that a node shows the wanted state of the data in dir, accepts more writes, and
// keeps all of it across a restart.
//
// The node runs on a fake clock that is set to the time when the data was written, so no
// retention period, session or transaction has expired, whatever the date is.
func continueFrom(t *testing.T, dir string, written time.Time, want state) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(written) + time.Second)
		n := openData(t, dir, 1)
		c := n.client("PLAINTEXT")
		compareState(t, c.state(), want)
		checkAuthorization(n)
		continueGroups(c)
		continueTransactions(c)
		continueTopics(c)

		before := c.state()
		n.close()
		compareState(t, openData(t, dir, 2).client("PLAINTEXT").state(), before)
	})
}

// checkFiles checks that the archive has the kinds of files that the test is meant to open.
func checkFiles(t *testing.T, dir string, clean bool) {
	t.Helper()
	marker, err := os.ReadFile(filepath.Join(dir, "data", ".ottla"))
	if err != nil || string(marker) != "version=1\n" {
		t.Fatalf("the format marker is %q, want version 1 (%v)", marker, err)
	}
	for pattern, want := range map[string]bool{
		".kafka_cleanshutdown":                   clean,
		"__cluster_metadata-0/*[1-9].checkpoint": true,
		"payments-0/*.txnindex":                  true,
		"compacted-0/*.snapshot":                 true,
	} {
		found, err := filepath.Glob(filepath.Join(dir, "data", pattern))
		if err != nil || (len(found) > 0) != want {
			t.Fatalf("%s matches %d files, want any: %t (%v)", pattern, len(found), want, err)
		}
	}
}

func compareState(t *testing.T, got, want state) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Fatalf("the stored state differs\nmissing:\n  %s\nunexpected:\n  %s",
			strings.Join(difference(want, got), "\n  "), strings.Join(difference(got, want), "\n  "))
	}
}

// checkAuthorization checks that the stored credentials and ACLs are enforced.
func checkAuthorization(n *openedNode) {
	alice := scram.Auth{User: "alice", Pass: password}.AsSha256Mechanism()
	bob := scram.Auth{User: "bob", Pass: password}.AsSha512Mechanism()
	for _, try := range []struct {
		user  sasl.Mechanism
		topic string
		want  error
	}{
		{alice, "codecs", nil},
		{alice, "trimmed", kerr.TopicAuthorizationFailed},
		{bob, "trimmed", nil},
		{bob, "codecs", kerr.TopicAuthorizationFailed},
	} {
		c := n.client("SASL_PLAINTEXT", kgo.SASL(try.user))
		if err := c.kgo.ProduceSync(c.ctx, &kgo.Record{Topic: try.topic}).FirstErr(); !errors.Is(err, try.want) {
			n.t.Errorf("the %s user produces to %s: error %v, want %v", try.user.Name(), try.topic, err, try.want)
		}
	}
	c := n.client("SASL_PLAINTEXT", kgo.SASL(scram.Auth{User: "alice", Pass: "wrong"}.AsSha256Mechanism()))
	if err := c.kgo.Ping(c.ctx); !errors.Is(err, kerr.SaslAuthenticationFailed) {
		n.t.Errorf("a wrong password: error %v, want SASL_AUTHENTICATION_FAILED", err)
	}
}

// continueGroups checks that the group members in the stored data can commit offsets without
// rejoining.
func continueGroups(c *client) {
	classic, err := c.adm.DescribeGroups(c.ctx, "classic")
	check(c.t, err)
	c.commit("classic", classic["classic"].Members[0].MemberID, 1, "codecs", 3)
	c.checkOffset("classic", "codecs", 3)
	consumer, err := c.adm.DescribeConsumerGroups(c.ctx, "consumer")
	check(c.t, err)
	member := consumer["consumer"].Members[0]
	c.commit("consumer", member.MemberID, member.MemberEpoch, "codecs", 3)
	c.checkOffset("consumer", "codecs", 3)
}

func (c *client) checkOffset(group, topic string, want int64) {
	c.t.Helper()
	offsets, err := c.adm.FetchOffsets(c.ctx, group)
	if got := offsets[topic][0].At; err != nil || got != want {
		c.t.Errorf("group %s has offset %d in %s, want %d (%v)", group, got, topic, want, err)
	}
}

// continueTransactions commits the transaction that the stored data left open, and then a new
// transaction with an existing transactional ID.
func continueTransactions(c *client) {
	open := c.awaitTransaction("open", "Ongoing")
	req := kmsg.NewPtrEndTxnRequest()
	req.TransactionalID = "open"
	req.ProducerID = open.ProducerID
	req.ProducerEpoch = open.ProducerEpoch
	req.Commit = true
	resp, err := req.RequestWith(c.ctx, c.kgo)
	check(c.t, err)
	c.checkCode("EndTxn", resp.ErrorCode)
	c.awaitTransaction("open", "CompleteCommit")
	c.checkOffset("simple", "trimmed", pendingOffset)

	producer := c.begin("aborted")
	producer.produce("payments", 0, "key", "new")
	check(c.t, clienttest.End(c.ctx, producer.kgo, kgo.TryCommit))
	c.awaitTransaction("aborted", "CompleteCommit")
	var values []string
	for _, r := range c.read("payments", 0, 0, c.end("payments"), kgo.ReadCommitted()) {
		if !r.Attrs.IsControl() {
			values = append(values, string(r.Value))
		}
	}
	if want := []string{"committed", "open", "new"}; !slices.Equal(values, want) {
		c.t.Errorf("a read_committed consumer reads %q, want %q", values, want)
	}
}

// continueTopics produces to the topics in the stored data and to a new topic.
func continueTopics(c *client) {
	_, err := c.adm.CreateTopic(c.ctx, 1, 1, nil, "new")
	check(c.t, err)
	for _, topic := range []string{"codecs", "compacted", "trimmed", "new"} {
		end := c.end(topic)
		if offset := c.produce(topic, 0, "new", "new"); offset != end {
			c.t.Errorf("a new record in %s has offset %d, want %d", topic, offset, end)
		}
	}
}

// openedNode is a node built from the current source, running on an in-memory network and the real
// file system.
type openedNode struct {
	t       *testing.T
	node    *node.Node
	network *memnet.Network
}

// settingsIn loads the server.properties in dir, with the data directory in dir.
func settingsIn(t *testing.T, dir string) *config.Config {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, "server.properties"))
	check(t, err)
	props, err := config.ParseProperties(text)
	check(t, err)
	props["log.dirs"] = filepath.Join(dir, "data")
	settings, _, err := config.Load(props)
	check(t, err)
	return settings
}

// openData starts a node with the server.properties and the data in dir.
// Each start needs its own seed, which determines the incarnation ID.
func openData(t *testing.T, dir string, seed uint64) *openedNode {
	t.Helper()
	n := &openedNode{t: t, network: memnet.New()}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var err error
	n.node, err = node.Open(ctx, node.Config{
		Settings: settingsIn(t, dir), Network: n.network, Dial: n.network.Dialer("127.0.0.1"), Seed: seed,
		Log: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	check(t, err)
	t.Cleanup(n.close)
	return n
}

func (n *openedNode) client(listener string, opts ...kgo.Opt) *client {
	return newClient(n.t,
		append(opts, kgo.SeedBrokers(n.node.Addr(listener)), kgo.Dialer(n.network.Dialer("127.0.0.1")))...)
}

func (n *openedNode) close() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := n.node.Close(ctx); err != nil {
		n.t.Errorf("stopping the node: %v", err)
	}
}

func readLines(t *testing.T, name string) []string {
	t.Helper()
	text, err := os.ReadFile(name)
	check(t, err)
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
}
