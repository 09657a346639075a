package standby_test

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/standbytest"
	"ottla.dev/ottla/internal/test/wait"
)

// followServices makes B a standby of views and connectors. No service uses the topic "plain".
func followServices(p *standbytest.Pair) {
	store(p.A, "_ottla_sql",
		"totals/x", `{"kind":"view","table":{"topic":"totals"},"inputs":["orders"]}`,
		"top/y", `{"kind":"view","table":{"topic":"top"},"inputs":["totals"]}`,
		"visits/z", `{"kind":"view","table":{"topic":"visits"},"inputs":["clicks"]}`)
	store(p.A, "connect-configs",
		"connector-db", `{"properties":{"topic":"orders"}}`,
		"connector-lake", `{"properties":{"topics":"clicks"}}`)
	for _, topic := range []string{"totals", "top", "visits", "connect-offsets", "connect-status"} {
		store(p.A, topic)
	}
	for _, topic := range []string{"orders", "clicks", "plain"} {
		p.A.CreateTopic(topic, 1, nil)
	}
	produce(p.A, "plain", 0, "input")
	p.B.Follow(name, p.A)
	awaitLastCheckpoint(p.B)
}

func TestPromotionNamesTheTopicsThatWerePromotedInAnotherState(t *testing.T) {
	const work = "create them again: top, totals\n" +
		"these connectors may skip or repeat records; check their offsets: db\n"
	for what, c := range map[string]struct {
		first                   string
		firstSwitches, switches bool
		writes, reads           bool
		isLost, restarts        bool
		apart                   string
	}{
		"an input that the source writes":     {first: "orders", writes: true, apart: "orders"},
		"an input that a view may read on":    {first: "orders", apart: "orders"},
		"a switch-over of the services":       {first: "orders", switches: true, writes: true, apart: "orders"},
		"a switch-over before a failover":     {first: "orders", firstSwitches: true, isLost: true, apart: "orders"},
		"the same checkpoint":                 {first: "orders", isLost: true},
		"two switch-overs":                    {first: "orders", firstSwitches: true, switches: true},
		"the same checkpoint after a restart": {first: "plain", isLost: true, restarts: true},
		"another topic that is written":       {first: "plain", writes: true, apart: "plain"},
		"an application's input":              {first: "plain", reads: true, apart: "plain"},
		"a switch-over of its output":         {first: "plain", reads: true, switches: true, apart: "plain"},
		"its input in a switch-over":          {first: "plain", firstSwitches: true, isLost: true, apart: "plain"},
		"a write between two switch-overs": {
			first: "plain", firstSwitches: true, writes: true, switches: true, apart: "plain",
		},
	} {
		t.Run(what, func(t *testing.T) {
			withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
				followServices(p)
				p.Cut(c.isLost && !c.firstSwitches)
				promoteInTime(p.B, standbyop.PromoteRequest{Failover: !c.firstSwitches, Topics: []string{c.first}})
				if c.writes {
					produce(p.A, c.first, 0, "only at the source")
				}
				if c.reads {
					commit(p.A, "application", c.first, 1)
					produce(p.A, "clicks", 0, "output")
				}
				if !c.isLost {
					awaitLastCheckpoint(p.B)
				}
				p.Cut(!c.switches)
				if c.restarts {
					p.B.Stop(p.B.Node(1))
					p.B.Start(p.B.Node(1))
				}
				var plan standbyop.PromotePlan
				wait.For(t, "a plan", func() (err error) {
					plan, err = p.B.Promote(standbyop.PromoteRequest{Name: name, Failover: !c.switches})
					return err
				})
				warnings := strings.Join(plan.Warnings, "\n") + "\n"
				equal(t, "apart", fmt.Sprint(plan.Apart), "["+c.apart+"]")
				equal(t, "instant", plan.Instant, c.apart == "" && !c.switches)
				equal(t, "the topic in "+warnings, strings.Contains(warnings, "or repeat: "+c.first), c.apart != "")
				equal(t, "the work in "+warnings, strings.Contains(warnings, work), c.apart == "orders")
			})
		})
	}
}

func TestFailoverInPartsIsOneInstantOnlyIfEachPartHasReturnedToIt(t *testing.T) {
	for what, c := range map[string]struct {
		first   string
		keepAll bool
		apart   string
	}{
		"the first part has returned":            {first: "debit"},
		"it has kept later records":              {first: "debit", keepAll: true, apart: "debit"},
		"it has had no later records to discard": {first: "credit", keepAll: true},
	} {
		t.Run(what, func(t *testing.T) {
			withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
				tearTransaction(p)
				first := standbyop.PromoteRequest{Failover: true, KeepAll: c.keepAll, Topics: []string{c.first}}
				promoteInTime(p.B, first)
				_, err := p.B.Admin().CreatePartitions(t.Context(), 1, c.first)
				must(t, err)
				plan := promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
				equal(t, "apart", fmt.Sprint(plan.Apart), "["+c.apart+"]")
				equal(t, "instant", plan.Instant, c.apart == "")
			})
		})
	}
}

func TestTopicThatAFailoverLeavesIsApartFromThoseThatHaveKeptAll(t *testing.T) {
	withPair(t, 1, unbalanced(), func(t *testing.T, p *standbytest.Pair) {
		broker := followWithSecondBroker(p)
		place(p.B, "out", 1, 2)
		lose(p, broker)
		_, promoted := failOverOnce(p.B, standbyop.PromoteRequest{KeepAll: true})
		equal(t, "promoted", promoted, "in ")
		plan, promoted := failOverOnce(p.B, standbyop.PromoteRequest{MaxHeldBackMs: 30_000})
		equal(t, "promoted while the loss is unknown", promoted, "in ")
		equal(t, "instant while the loss is unknown", plan.Instant, false)
		plan, promoted = failOverOnce(p.B, standbyop.PromoteRequest{})
		equal(t, "promoted", promoted, "in out ")
		equal(t, "instant", plan.Instant, false)
		equal(t, "apart", fmt.Sprint(plan.Apart), "[in]")
	})
}

func TestPromotedTopicThatIsReadOnlyNowIsStillCompared(t *testing.T) {
	for first, apart := range map[string]string{"debit": "[debit]", "credit": "[]"} {
		t.Run(first, func(t *testing.T) {
			withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
				tearTransaction(p)
				promoteInTime(p.B, standbyop.PromoteRequest{Failover: true, KeepAll: true, Topics: []string{first}})
				p.B.CreateTopic("own", 1, nil)
				p.B.SetReadOnly(first, "own")
				plan := promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
				equal(t, "apart", fmt.Sprint(plan.Apart), apart)
				equal(t, "instant", plan.Instant, apart == "[]")
			})
		})
	}
}
