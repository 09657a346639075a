package standby_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
	"ottla.dev/ottla/internal/test/wait"
)

func TestStandbyFollowsRecordsOffsetsAndTopics(t *testing.T) {
	withPair(t, 3, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 2, nil)
		produce(p.A, "orders", 0, "a", "b", "c")
		commit(p.A, "billing", "orders", 2)

		plan, err := p.B.Create(standbyop.CreateRequest{Standby: p.B.Standby(name, p.A)})
		must(t, err)
		equal(t, "plan", fmt.Sprint(plan.Topics, plan.Groups, plan.Instant), "[{orders 2 create 3 []}] [billing] true")
		equal(t, "topics after a plan", p.B.Running().Image().NumTopics(), 0)

		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)
		status := awaitState(p.B, condition.Working, "")
		equal(t, "instant", status.Checkpoint.Instant, true)
		equal(t, "lag", fmt.Sprint(status.Lag != nil && *status.Lag == 0), "true")
		equal(t, "health", partOf(p.B.Node(1)).State, condition.Working)
		equal(t, "records", records(p.B, "orders", 0), "0=a 1=b 2=c")
		equal(t, "offset", committed(p.B, "billing", "orders"), 2)

		p.A.CreateTopic("refunds", 1, nil)
		_, err = p.A.Admin().UpdatePartitions(p.A.Context(), 3, "orders")
		must(t, err)
		produce(p.A, "refunds", 0, "r")
		produce(p.A, "orders", 2, "d")
		var starts kadm.Offsets
		starts.AddOffset("orders", 0, 1, -1)
		_, err = p.A.Admin().DeleteRecords(p.A.Context(), starts)
		must(t, err)
		p.B.AwaitCheckpoint(name)
		equal(t, "new topic", records(p.B, "refunds", 0), "0=r")
		equal(t, "new partition", records(p.B, "orders", 2), "0=d")
		wait.Until(t, "the log start", func() bool { return records(p.B, "orders", 0) == "1=b 2=c" })

		_, err = p.B.Delete(standbyop.DeleteRequest{Name: name, Execute: true})
		equal(t, "deletion with mirrors is rejected", errors.Is(err, kerr.InvalidRequest), true)
		_, err = p.B.Delete(standbyop.DeleteRequest{Name: name, DeleteTopics: true, Execute: true})
		must(t, err)
		_, exists := p.B.Node(1).Image().Topic("orders")
		equal(t, "the topic exists", exists, false)
		equal(t, "health", partOf(p.B.Node(1)), condition.Part{})
	})
}

func TestCreationNeedsNoRoundTripForEachTopic(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		for i := range 50 {
			p.A.CreateTopic(fmt.Sprint("topic", i), 1, nil)
		}
		p.SetDelay(100 * time.Millisecond)
		plan, err := p.B.Create(standbyop.CreateRequest{Standby: p.B.Standby(name, p.A)})
		must(t, err)
		equal(t, "problems", fmt.Sprint(plan.Problems), "[]")
		equal(t, "topics", len(plan.Topics), 50)
	})
}

func TestCreationChecksRightsAndFiltersFirst(t *testing.T) {
	props := memcluster.Props{
		"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found": "true",
	}
	withPair(t, 1, props, func(t *testing.T, p *standbytest.Pair) {
		for _, topic := range []string{"orders", "taken", "secret"} {
			p.A.CreateTopic(topic, 1, nil)
		}
		p.B.CreateTopic("taken", 1, nil)
		onlyDescribe := kadm.NewACLs().Topics("secret").ResourcePatternType(kadm.ACLPatternLiteral).
			Allow("User:ANONYMOUS").AllowHosts().Operations(kadm.OpDescribe)
		_, err := p.A.Admin().CreateACLs(p.A.Context(), onlyDescribe)
		must(t, err)

		for want, change := range map[string]func(*mirror.Standby){
			`"ordres" selects no topic`:  func(s *mirror.Standby) { s.Topics.Include = []string{"orders", "ordres"} },
			`"billing" selects no group`: func(s *mirror.Standby) { s.Groups.Include = []string{"billing"} },
			"the filter of topics":       func(s *mirror.Standby) { s.Topics.Include = []string{"("} },
			"taken: both clusters have":  func(s *mirror.Standby) { s.Topics.Include = []string{"orders", "taken"} },
			"secret: the source denies":  func(s *mirror.Standby) { s.Topics.Include = []string{"orders", "secret"} },
			"the ID of this cluster":     func(s *mirror.Standby) { s.Client = p.B.Standby(name, p.B).Client },
			"cannot reach the source":    func(s *mirror.Standby) { s.Client["bootstrap.servers"] = "a1:1" },
			"topic orders: ":             func(s *mirror.Standby) { s.ReplicationFactor = 3 },
		} {
			def := p.B.Standby(name, p.A)
			def.Topics.Include = []string{"orders"}
			change(&def)
			plan, err := p.B.Create(standbyop.CreateRequest{Standby: def, Execute: true})
			must(t, err)
			mentions(t, "problems", plan.Problems, want)
			equal(t, "standbys after "+want, len(mirror.Names(p.B.Running().Image())), 0)
		}
	})
}

func TestCreationNeedsTheServiceInEveryBroker(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		p.B.Companion = nil
		p.B.Join()
		wait.For(t, "a broker with the service", func() error {
			plan, err := p.B.Create(standbyop.CreateRequest{Standby: p.B.Standby(name, p.A)})
			if err == nil {
				mentions(t, "problems", plan.Problems, "broker 2 does not run standbys")
			}
			return err
		})
	})
}

func TestLoginIsKeptButNeverShown(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		const password = "correct-horse"
		p.A.CreateTopic("orders", 1, nil)
		def := p.B.Standby(name, p.A)
		def.Client["ssl.key.password"] = password
		created := p.B.MustCreate(standbyop.CreateRequest{Standby: def})
		changed := p.B.MustCreate(standbyop.CreateRequest{Standby: mirror.Standby{Name: name, NoQuotas: true}})
		status := p.B.AwaitCheckpoint(name)
		equal(t, "changed", changed.Exists && status.Definition.NoQuotas, true)

		def.Client["security.protocol"] = "SASL_PLAINTEXT"
		def.Client["sasl.mechanism"] = "PLAIN"
		def.Client["sasl.jaas.config"] = `PlainLoginModule required password="` + password
		_, rejection := p.B.Create(standbyop.CreateRequest{Standby: def})
		equal(t, "rejected", errors.Is(rejection, kerr.InvalidRequest), true)

		shown, err := json.Marshal([]any{created, changed, status, fmt.Sprint(rejection), p.B.Node(1).Logged("")})
		must(t, err)
		equal(t, "the password is shown", strings.Contains(string(shown), password), false)
	})
}

func TestTakenNameSkipsOnlyThatTopic(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		p.B.CreateTopic("taken", 1, nil)
		p.B.Follow(name, p.A)
		p.A.CreateTopic("taken", 1, nil)
		p.A.CreateTopic("free", 1, nil)
		produce(p.A, "free", 0, "f")
		p.B.AwaitCheckpoint(name)
		awaitState(p.B, condition.Degraded, "topic taken is not copied")
		equal(t, "records", records(p.B, "free", 0), "0=f")

		_, err := p.B.Admin().DeleteTopic(p.B.Context(), "taken")
		must(t, err)
		awaitState(p.B, condition.Working, "")
	})
}

func TestUnreachableSourceHasUnknownLag(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		p.B.Follow(name, p.A)
		awaitState(p.B, condition.Working, "")
		p.Cut(true)
		status := awaitState(p.B, condition.Failed, "cannot reach the source")
		equal(t, "lag", status.Lag, nil)
		equal(t, "lag of the topic", status.Topics[0].Lag, nil)
		mentions(t, "held by", []string{status.HeldBy}, "cannot reach the source")
		equal(t, "health", partOf(p.B.Node(1)).State, condition.Failed)
		p.Cut(false)
		awaitState(p.B, condition.Working, "")
	})
}

func TestOffsetsWaitForTheRecordsOfAllPartitions(t *testing.T) {
	withPair(t, 3, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("input", 1, nil)
		p.A.CreateTopic("output", 3, nil)
		produce(p.A, "input", 0, "a", "b")
		commit(p.A, "app", "input", 1)
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)

		// Only the copy of one output partition is held up, and not the coordinator.
		var slow int32
		for p.B.Leader("output", slow).ID == 1 || p.B.Leader("output", slow) == p.B.Leader("input", 0) {
			slow++
		}
		isolate := func(cut bool) {
			for _, n := range p.A.Nodes {
				p.A.Net.Cut(n.Host, p.B.Leader("output", slow).Host, cut)
			}
		}
		isolate(true)
		produce(p.A, "output", slow, "from b")
		commit(p.A, "app", "input", 2)
		pass(time.Minute)
		status := p.B.Status(name)
		equal(t, "state", status.State, condition.Degraded)
		mentions(t, "held by", []string{status.HeldBy}, fmt.Sprint("output-", slow))
		equal(t, "offset while the output is missing", committed(p.B, "app", "input"), 1)

		isolate(false)
		p.B.AwaitCheckpoint(name)
		equal(t, "offset", committed(p.B, "app", "input"), 2)
	})
}

func TestGroupWithLocalMembersIsReported(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		produce(p.A, "orders", 0, "a")
		commit(p.A, "billing", "orders", 0)
		p.B.Follow(name, p.A)
		member := p.B.Client(kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
		must(t, member.PollFetches(p.B.Context()).Err())
		awaitState(p.B, condition.Degraded, "group billing")
	})
}

func TestClusterWithoutStandbyCreatesNoTopic(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		pass(time.Minute)
		resp, err := standbytest.Call[standbyop.StatusResponse](p.B, standbyop.Describe, standbyop.StatusRequest{})
		must(t, err)
		equal(t, "standbys", len(resp.Standbys), 0)
		_, exists := p.B.Running().Image().Topic(model.StandbyTopic)
		equal(t, "the topic of checkpoints exists", exists, false)
	})
}
