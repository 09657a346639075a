package standby_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
	"ottla.dev/ottla/internal/test/wait"
)

// unbalanced returns the properties with which a new broker gets only the partitions that a test gives it.
func unbalanced() memcluster.Props { return memcluster.Props{"ottla.rebalance.enable": "false"} }

// place moves a partition of a site to some brokers.
func place(s *standbytest.Site, topic string, partition int32, brokers ...int32) {
	s.T.Helper()
	var req kadm.AlterPartitionAssignmentsReq
	req.Assign(topic, partition, brokers)
	_, err := s.Admin().AlterPartitionAssignments(s.Context(), req)
	must(s.T, err)
	wait.Until(s.T, "the move", func() bool {
		t, _ := s.Running().Image().Topic(topic)
		p, _ := t.Partition(partition)
		return len(p.Replicas) == len(brokers) && len(p.ISR) == len(brokers) && int32(p.Replicas[0]) == brokers[0]
	})
}

// groupIn returns the name of a group in one of the two partitions of the offsets topic.
func groupIn(partition int32) string {
	for i := 0; ; i++ {
		if group := fmt.Sprint("group", i); model.CoordinatorPartition(group, 2) == partition {
			return group
		}
	}
}

// followWithSecondBroker makes B a standby of the topics "in" and "out", each with records of which its own group has read one.
// It returns a broker of B that has no partition yet.
func followWithSecondBroker(p *standbytest.Pair) *memcluster.Node {
	for i, topic := range []string{"in", "out"} {
		p.A.CreateTopic(topic, 2, nil)
		produce(p.A, topic, 0, "read", "a")
		produce(p.A, topic, 1, "b")
		commit(p.A, groupIn(int32(i)), topic, 1)
	}
	p.B.Follow(name, p.A)
	p.B.AwaitCheckpoint(name)
	return join(p.B)
}

func lose(p *standbytest.Pair, broker *memcluster.Node) {
	endCopy(p)
	kill(p, broker)
	pass(time.Minute)
}

// endCopy cuts the link when in-1 has a record after the checkpoint.
func endCopy(p *standbytest.Pair) {
	awaitLastCheckpoint(p.B)
	produce(p.A, "in", 1, "late")
	pass(500 * time.Millisecond)
	p.Cut(true)
}

// kill returns when the second broker of B is fenced.
func kill(p *standbytest.Pair, broker *memcluster.Node) {
	broker.Kill()
	p.B.Nodes = p.B.Nodes[:1] // so that the test's clients do not bootstrap from it
	pass(20 * time.Second)
}

// revive starts the broker that kill has stopped, and heals the link.
func revive(p *standbytest.Pair, broker *memcluster.Node) {
	p.B.Nodes = append(p.B.Nodes, broker)
	p.Cut(false)
	p.B.Start(broker)
}

func failOverOnce(s *standbytest.Site, req standbyop.PromoteRequest) (plan standbyop.PromotePlan, promoted string) {
	s.T.Helper()
	req.Name = name
	req.Failover = true
	req.Execute = true
	plan, err := s.Promote(req)
	must(s.T, err)
	for _, t := range plan.Topics {
		if t.Promoted {
			promoted += t.Name + " "
		}
	}
	return plan, promoted
}

func TestOfflinePartitionReturnsToTheInstantWhenItIsBack(t *testing.T) {
	withPair(t, 1, unbalanced(), func(t *testing.T, p *standbytest.Pair) {
		broker := followWithSecondBroker(p)
		place(p.B, "in", 1, 2)
		lose(p, broker)

		plan, promoted := failOverOnce(p.B, standbyop.PromoteRequest{MaxHeldBackMs: 30_000})
		equal(t, "promoted while the loss is unknown", promoted, "out ")
		mentions(t, "waiting", plan.Waiting, "in stays a mirror: in-1: it has no leader", "--to-checkpoint")
		plan, promoted = failOverOnce(p.B, standbyop.PromoteRequest{})
		equal(t, "promoted", promoted, "in out ")
		equal(t, "done", plan.Done, false)
		mentions(t, "waiting", plan.Waiting, "in-1: it has no leader")
		produce(p.B, "in", 0, "new")

		revive(p, broker)
		produce(p.B, "in", 1, "new")
		equal(t, "in-0", records(p.B, "in", 0), "0=read 1=a far=new")
		equal(t, "in-1", records(p.B, "in", 1), "0=b far=new")
		equal(t, "offset", committed(p.B, groupIn(0), "in"), 1)
	})
}

// needBothBrokers makes the first group coordinator reject writes without the second broker.
func needBothBrokers(s *standbytest.Site) {
	place(s, model.OffsetsTopic, 0, 1, 2)
	minISR := []kadm.AlterConfig{{Name: "min.insync.replicas", Value: new("2")}}
	_, err := s.Admin().AlterTopicConfigs(s.Context(), minISR, model.OffsetsTopic)
	must(s.T, err)
}

func TestGroupThatHasItsOffsetsNeedsNoWriteForAFailover(t *testing.T) {
	withPair(t, 1, unbalanced(), func(t *testing.T, p *standbytest.Pair) {
		broker := followWithSecondBroker(p)
		needBothBrokers(p.B)
		lose(p, broker)
		promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
		equal(t, "offset", committed(p.B, groupIn(0), "in"), 1)
	})
}

func TestTopicThatAFailoverLeavesKeepsItsCheckpoint(t *testing.T) {
	for what, degrade := range map[string]func(*standbytest.Site){
		"an offline partition of the topic":     func(s *standbytest.Site) { place(s, "in", 1, 2) },
		"an offline coordinator":                func(s *standbytest.Site) { place(s, model.OffsetsTopic, 0, 2) },
		"a coordinator without enough replicas": needBothBrokers,
	} {
		t.Run(what, func(t *testing.T) {
			withPair(t, 1, unbalanced(), func(t *testing.T, p *standbytest.Pair) {
				broker := followWithSecondBroker(p)
				degrade(p.B)
				endCopy(p)
				commit(p.B, groupIn(0), "in", 2) // the failover must correct both
				commit(p.B, groupIn(1), "out", 2)
				kill(p, broker)

				plan, promoted := failOverOnce(p.B, standbyop.PromoteRequest{KeepAll: true})
				equal(t, "promoted", promoted, "out ")
				equal(t, "groups", fmt.Sprint(plan.Groups), fmt.Sprint([]string{groupIn(1)}))
				mentions(t, "waiting", plan.Waiting, "in stays a mirror", "the other topics have failed over")
				produce(p.B, "out", 0, "new")
				equal(t, "offset in out", committed(p.B, groupIn(1), "out"), 1)

				// The source returns with an application whose output will never be copied.
				produce(p.A, "in", 0, "input")
				produce(p.A, "out", 0, "output")
				commit(p.A, groupIn(0), "in", 3)
				revive(p, broker)
				pass(time.Minute)
				awaitState(p.B, condition.Failed, "has left these topics as mirrors: in")
				promoteInTime(p.B, standbyop.PromoteRequest{Failover: true, KeepAll: true})
				equal(t, "offset in in", committed(p.B, groupIn(0), "in"), 1)
				equal(t, "in-1", records(p.B, "in", 1), "0=b 1=late")
				equal(t, "ended", p.B.Status(name).Definition.Ended, true)
			})
		})
	}
}

func TestResyncContinuesATopicThatAFailoverHasLeft(t *testing.T) {
	withPair(t, 1, unbalanced(), func(t *testing.T, p *standbytest.Pair) {
		broker := followWithSecondBroker(p)
		place(p.B, "in", 1, 2)
		lose(p, broker)
		failOverOnce(p.B, standbyop.PromoteRequest{KeepAll: true})
		revive(p, broker)
		pass(time.Minute)
		plan, err := p.B.Resync(standbyop.ResyncRequest{Name: name, Execute: true})
		must(t, err)
		equal(t, "discarded", plan.Partitions[1].End-plan.Partitions[1].First, 0)
		produce(p.A, "in", 1, "c")
		p.B.AwaitCheckpoint(name)
		equal(t, "in-1", records(p.B, "in", 1), "0=b 1=late 2=c")
	})
}

func TestFailoverNamesTheOfflineTopicOfCheckpoints(t *testing.T) {
	withPair(t, 1, unbalanced(), func(t *testing.T, p *standbytest.Pair) {
		broker := followWithSecondBroker(p)
		place(p.B, model.StandbyTopic, 0, 2)
		lose(p, broker)
		plan, promoted := failOverOnce(p.B, standbyop.PromoteRequest{})
		equal(t, "promoted", promoted, "")
		mentions(t, "waiting", plan.Waiting, model.StandbyTopic+"-0: it has no leader")
	})
}

// store writes the records of a service, given as keys and values.
func store(s *standbytest.Site, topic string, pairs ...string) {
	s.T.Helper()
	if _, exists := s.Running().Image().Topic(topic); !exists {
		s.CreateTopic(topic, 1, memcluster.Props{"cleanup.policy": "compact"})
	}
	client := s.Client()
	defer client.Close()
	for i := 0; i < len(pairs); i += 2 {
		record := &kgo.Record{Topic: topic, Key: []byte(pairs[i]), Value: []byte(pairs[i+1])}
		must(s.T, client.ProduceSync(s.Context(), record).FirstErr())
	}
}

func TestServiceStaysPausedWhileAFailoverLeavesATopicThatItNeeds(t *testing.T) {
	withPair(t, 1, unbalanced(), func(t *testing.T, p *standbytest.Pair) {
		store(p.A, "_ottla_sql", "totals/x", `{"kind":"view","table":{"topic":"totals"},"inputs":["in"]}`)
		store(p.A, "totals")
		store(p.A, "connect-configs", "connector-c", `{"properties":{"topics":"out"}}`)
		store(p.A, "connect-offsets")
		store(p.A, "connect-status")
		broker := followWithSecondBroker(p)
		place(p.B, "in", 1, 2)
		lose(p, broker)
		plan, promoted := failOverOnce(p.B, standbyop.PromoteRequest{KeepAll: true})
		equal(t, "promoted", promoted, "connect-configs connect-offsets connect-status out ")
		mentions(t, "waiting", plan.Waiting, "_ottla_sql stays a mirror: SQL also needs in", "totals stays")
	})
}

func TestChoiceOfTopicsMustNotSplitAService(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		store(p.A, "_ottla_sql",
			"totals/x", `{"kind":"view","table":{"topic":"totals"},"inputs":["orders"]}`,
			"declared/y", `{"kind":"table","table":{"topic":"other"}}`)
		store(p.A, "connect-configs",
			"connector-db", `{"properties":{}}`,
			"connector-lake", `{"properties":{"connector.class":"IcebergSink","topics.regex":"click.*"}}`,
			"connector-old", `{"properties":{"topics":"other"}}`,
			"target-state-old", `{"state":"PAUSED","state.v2":"STOPPED"}`)
		store(p.A, "connect-status", "status-topic-rows:connector-db", `{"topic":{"connector":"db","name":"rows"}}`)
		store(p.A, "my.config", "connector-files", `{"properties":{"topic":"lines"}}`)
		store(p.A, "my.offsets", `["files",{"filename":"f"}]`, `{"position":1}`)
		ids := model.RegistryIDsPrefix + "_schemas"
		for _, topic := range []string{
			"_ottla_sql_status", "_ottla_sql-totals-x-groups-2-changelog", "totals", "orders", "other",
			"connect-offsets", "rows", "clicks", model.IcebergTopic, "lines", "_schemas", ids,
		} {
			store(p.A, topic)
		}
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)
		for pattern, needed := range map[string]string{
			"_ottla_sql":                 "_ottla_sql-totals-x-groups-2-changelog, _ottla_sql_status, orders, totals",
			"_ottla_sql.*|totals":        "orders",
			"_ottla_sql.*|totals|orders": "",
			"totals|orders":              "_ottla_sql, _ottla_sql-totals-x-groups-2-changelog, _ottla_sql_status",
			"connect-.*":                 model.IcebergTopic + ", clicks, rows",
			model.IcebergTopic:           "clicks, connect-configs, connect-offsets, connect-status, rows",
			"my.config":                  "lines, my.offsets",
			"_schemas":                   ids,
			".*_schemas|other":           "",

			"connect-.*|rows|clicks|" + model.IcebergTopic: "",
		} {
			for _, isFailover := range []bool{false, true} {
				req := standbyop.PromoteRequest{Name: name, Topics: []string{pattern}, Failover: isFailover}
				_, err := p.B.Promote(req)
				if needed == "" {
					must(t, err)
				} else {
					mentions(t, pattern, []string{fmt.Sprint(err)}, "needs these standby topics: "+needed+";")
				}
			}
		}
	})
}
