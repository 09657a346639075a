package compat_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/wait"
)

// fastGroupSettings shorten the intervals of the consumer protocol (KIP-848), so that rebalances do
// not take seconds.
var fastGroupSettings = []string{
	"group.consumer.min.heartbeat.interval.ms=100", "group.consumer.heartbeat.interval.ms=200",
	"group.consumer.min.session.timeout.ms=1000",
	"group.consumer.session.timeout.ms=20000",
	"group.consumer.assignment.interval.ms=0",
	"group.min.session.timeout.ms=1000",
}

// Dynamic and static members join and leave a group that uses the consumer protocol, subscribing by
// name and by pattern. (TestLanguages covers librdkafka's members.) A classic member joins midway,
// so the group changes protocol twice. No partition may have two owners, and committed offsets must
// be preserved.
func TestConsumerProtocol(t *testing.T) {
	setUp(t)
	t.Parallel()
	b := newBroker(t, fastGroupSettings...)
	sixParts(t, b, "modern")
	t.Run("java", func(t *testing.T) {
		want := strings.TrimPrefix(`
alone: a=6
all read: a=6
two: a=3 b=3
one left: a=6
a static one with a pattern: a=3 s=3
it comes back: a=3 s=3
with the same: true
a classic one joins: a=2 s=2 c=2
one less: s=3 c=3
only the classic one, when the static one's time is over: c=6
a classic group is joined: c=3 d=3
the last: d=6
committed 60
read 60, more than once 0
`, "\n")
		p := newestJava()
		if got := p.class(t, "Consumers").run(t, b.Addr, "java", "modern"); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	})
	t.Run("franz-go", func(t *testing.T) { franzGroup(t, b) })
	b.stop(t)
}

// franzGroup checks that two franz-go members share the topic.
func franzGroup(t *testing.T, b *broker) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	values := map[string]int{}
	join := func() *kgo.Client {
		return newClient(
			t,
			b.Addr,
			kgo.ConsumerGroup("franz"),
			kgo.ConsumeTopics("modern"),
			kgo.ServerSideBalancer(),
			kgo.Balancers(kgo.StickyBalancer()),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
			kgo.FetchMaxWait(50*time.Millisecond),
			kgo.AutoCommitMarks(),
		)
	}
	poll := func(cls ...*kgo.Client) {
		for _, cl := range cls {
			soon, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
			fetches := cl.PollFetches(soon)
			cancel()
			if err := fetches.Err(); err != nil && !errors.Is(err, context.DeadlineExceeded) {
				t.Fatal(err)
			}
			fetches.EachRecord(func(r *kgo.Record) {
				values[string(r.Value)]++
				cl.MarkCommitRecords(r)
			})
		}
	}
	// shares waits until the group is stable, with the given number of members and the given number
	// of partitions per member.
	shares := func(members, each int, cls ...*kgo.Client) {
		wait.For(t, "a stable group", func() error {
			poll(cls...)
			req := kmsg.NewPtrConsumerGroupDescribeRequest()
			req.Groups = []string{"franz"}
			resp, err := req.RequestWith(ctx, cls[0])
			if err != nil {
				return err
			}
			g := resp.Groups[0]
			if g.State != "Stable" || len(g.Members) != members {
				return fmt.Errorf("%s with %d members", g.State, len(g.Members))
			}
			for _, m := range g.Members {
				n := len(m.Assignment.TopicPartitions)
				if n != 1 || len(m.Assignment.TopicPartitions[0].Partitions) != each || m.MemberType != 1 {
					return fmt.Errorf("%+v", m)
				}
			}
			return nil
		})
	}
	one := join()
	defer one.Close()
	shares(1, 6, one)
	wait.For(t, "the records", func() error {
		poll(one)
		if len(values) < 60 {
			return fmt.Errorf("%d values", len(values))
		}
		return nil
	})
	if err := one.CommitMarkedOffsets(ctx); err != nil {
		t.Fatal(err)
	}
	two := join()
	shares(2, 3, one, two)
	two.Close()
	shares(1, 6, one)
	for value, n := range values {
		if n != 1 {
			t.Errorf("%s was read %d times", value, n)
		}
	}
}

// Apache Kafka's consumer group tool prints the same output for both brokers, for every kind of
// group.
func TestConsumerGroupCommand(t *testing.T) {
	fullOnly(t)
	// Use long session timeouts: the members send no further heartbeats, and a tool command may
	// take seconds.
	kafka, ottla := startPeers(t, "group.consumer.session.timeout.ms=1800000",
		"group.consumer.max.session.timeout.ms=1800000")
	commands := []string{
		"--list",
		"--list --state",
		"--list --type",
		"--list --type consumer",
		"--list --state stable,empty",
		"--list --type classic --state empty",
		"--describe --group modern",
		"--describe --group modern --members",
		"--describe --group modern --members --verbose",
		"--describe --group modern --state",
		"--describe --group modern --state --verbose",
		"--describe --group modern --verbose",
		"--describe --group empty",
		"--describe --group simple --verbose",
		"--describe --all-groups --state",
		"--delete --group modern",
		"--delete --group empty",
		"--delete-offsets --group modern --topic t:0",
		"--delete-offsets --group simple --topic t:0",
		"--reset-offsets --group simple --topic t --to-earliest --execute", "--describe --group nobody",
	}
	var texts [2]string
	for i, p := range []*peerBroker{kafka, ottla} {
		if err := groupsFor(p); err != nil {
			t.Fatalf("%s: %v", p.kind, err)
		}
		var b strings.Builder
		for _, line := range toolOutputs(t, p, commands) {
			b.WriteString(line + "\n")
		}
		texts[i] = b.String()
	}
	if texts[0] != texts[1] {
		t.Errorf("Kafka\n%s\nOttla\n%s", texts[0], texts[1])
	}
	if os.Getenv("OTTLA_DIFF_SHOW") != "" {
		t.Log(texts[0])
	}
}

// groupsFor creates a consumer group with two members, an empty group, and a group that only stores
// offsets.
func groupsFor(p *peerBroker) error {
	s := p.side("")
	defer s.close()
	four := node{kind: '=', fields: []member{{"partitions", node{kind: 'w', text: "4"}}}}
	if err := s.topic([]node{{kind: 'w', text: "t"}, four}); err != nil {
		return err
	}
	beat := func(group, id string, epoch int32, own ...int32) error {
		r := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		r.Group = group
		r.MemberID = id
		r.MemberEpoch = epoch
		if epoch == 0 {
			r.RebalanceTimeoutMillis = 60000
			r.SubscribedTopicNames = []string{"t"}
			r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		} else if own != nil {
			r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{{TopicID: s.ids["t"], Partitions: own}}
		}
		resp := kmsg.NewPtrConsumerGroupHeartbeatResponse()
		if err := s.roundTrip("broker", 1, r, resp); err != nil {
			return err
		}
		return kerrOf(resp.ErrorCode)
	}
	commit := func(group, id string, epoch int32) error {
		r := kmsg.NewPtrOffsetCommitRequest()
		r.Group = group
		r.MemberID = id
		r.Generation = epoch
		rt := kmsg.NewOffsetCommitRequestTopic()
		rp := kmsg.NewOffsetCommitRequestTopicPartition()
		rt.Topic = "t"
		rp.Partition = 0
		rp.Offset = 0
		rt.Partitions = append(rt.Partitions, rp)
		r.Topics = append(r.Topics, rt)
		resp := kmsg.NewPtrOffsetCommitResponse()
		if err := s.roundTrip("broker", 9, r, resp); err != nil {
			return err
		}
		return kerrOf(resp.Topics[0].Partitions[0].ErrorCode)
	}
	for _, group := range []string{"modern", "empty", "simple"} {
		if err := s.coordinator(group); err != nil {
			return err
		}
	}
	return errors.Join(beat("modern", "A", 0), beat("modern", "B", 0), beat("modern", "A", 2),
		beat("modern", "A", 2, 0, 1), beat("modern", "B", 3), commit("modern", "A", 3), beat("empty", "A", 0),
		commit("empty", "A", 2), beat("empty", "A", -1), commit("simple", "", -1))
}

// toolOutputs runs the tool with each line of arguments and returns its output, without the values
// that always differ between brokers.
func toolOutputs(t *testing.T, p *peerBroker, commands []string) (out []string) {
	t.Helper()
	spaces := regexp.MustCompile(`[ \t]+`)
	for _, line := range commands {
		text, err := kafkaTool(t, "consumer.group.ConsumerGroupCommand").
			try(t, append([]string{"--bootstrap-server", p.Addr}, strings.Fields(line)...)...)
		if err != nil {
			text += "failed"
		}
		text = strings.ReplaceAll(text, p.Addr[strings.LastIndexByte(p.Addr, ':')+1:], "PORT")
		var rows []string
		for row := range strings.Lines(text) {
			if row = strings.TrimSpace(spaces.ReplaceAllString(row, " ")); row != "" {
				rows = append(rows, row)
			}
		}
		slices.Sort(rows) // Kafka returns them in hash map order
		out = append(out, "> "+line)
		out = append(out, rows...)
	}
	return out
}

// This runs the verifiable producer and consumer from Apache Kafka's system tests. With both group
// protocols, the consumers receive what was produced, report their assignments and commit.
func TestVerifiableClients(t *testing.T) {
	fullOnly(t)
	b := newBroker(t, fastGroupSettings...)
	b.createTopic(t, "verified", 3)
	tool := func(class string, args ...string) string {
		return kafkaTool(t, class).run(t,
			append([]string{"--bootstrap-server", b.Addr, "--topic", "verified"}, args...)...)
	}
	sent := tool("VerifiableProducer", "--max-messages", "500", "--acks", "-1")
	if got := strings.Count(sent, `"name":"producer_send_success"`); got != 500 {
		t.Errorf("%d of 500 records were sent:\n%.2000s", got, sent)
	}
	for _, protocol := range []string{"classic", "consumer"} {
		t.Run(protocol, func(t *testing.T) {
			args := []string{
				"--group-id", protocol, "--group-protocol", protocol, "--max-messages", "500", "--reset-policy",
				"earliest",
			}
			if protocol == "classic" {
				args = append(
					args,
					"--session-timeout", "60000",
					"--assignment-strategy", "org.apache.kafka.clients.consumer.RangeAssignor",
				)
			}
			said := tool("VerifiableConsumer", args...)
			received := 0
			for line := range strings.Lines(said) {
				var event struct {
					Name    string
					Count   int
					Success bool
				}
				if err := json.Unmarshal([]byte(line), &event); err != nil {
					t.Fatalf("%q: %v", line, err)
				}
				switch event.Name {
				case "records_consumed":
					received += event.Count
				case "offsets_committed":
					if !event.Success {
						t.Errorf("it could not commit: %s", line)
					}
				}
			}
			if received != 500 || !strings.Contains(said, `"partitions_assigned"`) ||
				!strings.Contains(said, `"offsets_committed"`) || !strings.Contains(said, `"shutdown_complete"`) {
				t.Errorf("%d of 500 records were received:\n%.2000s", received, said)
			}
		})
	}
	b.stop(t)
}
