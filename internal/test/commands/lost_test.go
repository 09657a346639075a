package commands

import (
	"net"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

// failsLosing expects a command whose first response is lost to fail with a message.
func (s *shell) failsLosing(key kmsg.Key, line, want string) {
	s.t.Helper()
	if code, text := s.runLosing(change{line, key}); code != 1 || !strings.Contains(text, want) {
		s.t.Errorf("%s: exit code %d, want an error with %q:\n%s", line, code, want, text)
	}
}

func TestALostResponseHidesNoConflict(t *testing.T) {
	inBubble(t, func(t *testing.T, f fixture) {
		for line, want := range map[string]string{
			"topic create orders -p 4":                                        "count is 3 instead of 4",
			"topic create orders -r 1":                                        "factor is 3 instead of 1",
			"topic create orders":                                             "has retention.ms=86400000",
			"topic create orders -c retention.ms=1":                           "has retention.ms=86400000",
			"topic create orders -c retention.ms=86400000 -c flush.ms=1":      "does not set flush.ms",
			"kafka-topics --create --topic orders --replica-assignment 1,2,3": "partition 0 has the replicas",
		} {
			f.failsLosing(kmsg.CreateTopics, line, want)
		}
		f.failsLosing(kmsg.CreatePartitions, "kafka-topics --alter --topic orders --partitions 2", "3 instead of 2")
		if code, text := f.runLosing(change{"topic create orders --if-not-exists", kmsg.CreateTopics}); code != 0 {
			t.Errorf("with --if-not-exists: %s", text)
		}
	})
}

func TestALostResponseErasesNoEarlierTopic(t *testing.T) {
	inBubble(t, func(t *testing.T, f fixture) {
		f.must("topic delete orders", "")
		settle()
		f.failsLosing(kmsg.DescribeCluster, "topic undelete orders", "may have succeeded")
		for _, line := range []string{"topic delete orders", "topic create orders"} {
			settle()
			f.must(line, "")
		}
		f.failsLosing(kmsg.DeleteTopics, "topic delete orders --erase", "not erased")
		settle()
		if _, text := f.run("topic list --deleted", ""); strings.Count(text, "orders") != 2 {
			t.Errorf("the earlier topic is not kept:\n%s", text)
		}
	})
}

func TestALostResponseLeavesOneToken(t *testing.T) {
	addr := freeAddr(t)
	s := &shell{t: t, dir: t.TempDir(), dial: new(net.Dialer).DialContext}
	const login = `org.apache.kafka.common.security.plain.PlainLoginModule required username="a" password="b"`
	s.write("client", "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config="+login+";")
	s.flags = func(string) string { return "--command-config $DIR/client --timeout 1m -b " + addr }
	ottlatest.NewCluster(t,
		ottlatest.Property("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0,SASL_PLAINTEXT://"+addr),
		ottlatest.Property("listener.security.protocol.map",
			"PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT"),
		ottlatest.Property("sasl.enabled.mechanisms", "PLAIN"),
		ottlatest.Property("listener.name.sasl_plaintext.plain.sasl.jaas.config", login+` user_a="b";`),
		ottlatest.Property("delegation.token.secret.key", "key"))

	s.failsLosing(kmsg.CreateDelegationToken, "token create", "may have created it")
	var tokens []string
	wait.Until(t, "the token", func() bool {
		_, text := s.run("token list -o {hmac}", "")
		tokens = strings.Fields(text)
		return len(tokens) > 0
	})
	if len(tokens) != 1 {
		t.Fatalf("the tokens are %v", tokens)
	}
	s.failsLosing(kmsg.ExpireDelegationToken, "token expire "+tokens[0], "may have succeeded")
}

func TestALostResponseHidesNoOtherVoter(t *testing.T) {
	inBubble(t, func(t *testing.T, f fixture) {
		var repeats admin.Repeats
		repeats.OnBrokerRead(kgo.BrokerMetadata{}, kmsg.AddRaftVoter.Int16(), 0, 0, 0, net.ErrClosed)
		a := admin.New(f.Client(), admin.Options{Repeats: &repeats})
		quorum, err := a.DescribeQuorum(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		voter := quorum.Voters()[1]
		listeners := []kmsg.AddRaftVoterRequestListener{{Name: "CONTROLLER", Host: "n2", Port: 9093}}
		if err := a.AddVoter(t.Context(), voter, listeners); err != nil {
			t.Errorf("the same voter: %v", err)
		}
		voter.Directory[0]++
		if a.AddVoter(t.Context(), voter, listeners) == nil {
			t.Error("a voter with another directory counts as added")
		}
	})
}
