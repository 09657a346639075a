package sites_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/explain"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
	"ottla.dev/ottla/internal/text/finding"
)

func startPair(t *testing.T) *standbytest.Pair {
	return standbytest.Start(t, 1, memcluster.Props{
		"offsets.topic.num.partitions": "1", "transaction.state.log.num.partitions": "1",
	})
}

func diagnose(t *testing.T, s *standbytest.Site) []finding.Finding {
	c := admin.New(s.Client(), admin.Options{})
	cluster, err := c.InspectCluster(s.Context())
	must(t, err)
	problems, err := health.Diagnose(s.Context(), c, cluster, time.Second)
	must(t, err)
	return problems
}

func exportsLag(t *testing.T, s *standbytest.Site) bool {
	families, err := s.Node(1).Metrics().Gather()
	must(t, err)
	for _, f := range families {
		if f.GetName() == "ottla_group_lag" {
			return true
		}
	}
	return false
}

func TestCopiedGroupsAndTransactionsAreNoFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := startPair(t)
		p.A.CreateTopic("orders", 1, nil)
		order := func() *kgo.Record { return &kgo.Record{Topic: "orders", Value: []byte("x")} }
		must(t, p.A.Client().ProduceSync(p.A.Context(), order(), order()).FirstErr())
		var offsets kadm.Offsets
		offsets.AddOffset("orders", 0, 1, -1)
		must(t, p.A.Admin().CommitAllOffsets(p.A.Context(), "billing", offsets))
		open := p.A.Client(kgo.TransactionalID("open"), kgo.TransactionTimeout(10*time.Minute))
		must(t, open.BeginTransaction())
		must(t, open.ProduceSync(p.A.Context(), order()).FirstErr())
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)

		lacks(t, diagnose(t, p.B), "billing", "hanging")
		c := admin.New(p.B.Client(), admin.Options{})
		found, err := explain.Group(p.B.Context(), c, "billing", time.Second)
		must(t, err)
		mentions(t, found, "only topics of the standby "+name)
		found, err = explain.Transaction(p.B.Context(), c, "orders-0")
		must(t, err)
		mentions(t, found, "by a transaction of the source")
		if exportsLag(t, p.B) {
			t.Error("the lag of a copied group is exported, so it would be reported as abandoned")
		}

		p.B.AwaitPromotion(standbyop.PromoteRequest{Name: name, Failover: true})
		mentions(t, diagnose(t, p.B), "group billing has no members")
		if !exportsLag(t, p.B) {
			t.Error("the lag is not exported after the failover")
		}
	})
}

func TestThePlanWarnsOfAPartOfAService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := startPair(t)
		topics := []string{"connect-configs", "connect-offsets", "connect-status", "order-status", "order-offsets"}
		for _, topic := range topics {
			p.A.CreateTopic(topic, 1, nil)
		}
		def := p.B.Standby(name, p.A)
		def.Topics.Exclude = []string{".*-offsets"}
		plan, err := p.B.Create(standbyop.CreateRequest{Standby: def})
		must(t, err)
		mentions(t, plan.Warnings, "but not connect-offsets")
		lacks(t, plan.Warnings, "order-")
	})
}
