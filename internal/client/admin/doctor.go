package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/human"
)

// Diagnose returns the problems of s, a result of InspectCluster, and those of further checks: replica placement, clock
// skew, disks, corruption, stalled groups and hanging transactions. Groups are sampled twice,
// interval apart. A check that cannot run is among the problems, as skipped. The error is that of ctx.
func (c *Client) Diagnose(ctx context.Context, s *Cluster, interval time.Duration) ([]Problem, error) {
	found := slices.Concat(s.Health(), s.placement(), s.impossibleFactors(), s.hiddenMinInsync())
	if s.controllerTime != 0 {
		found = append(found, checkClockSkew(time.UnixMilli(s.controllerTime).Sub(s.localTime))...)
	}
	run := func(check Check, find func(context.Context, *Cluster) ([]Problem, error)) {
		problems, err := find(ctx, s)
		found = slices.Concat(found, problems, check.Skipped(err))
	}
	if s.nodesDenied() { // without that right, brokers list only the user's own groups, and report no error
		found = slices.Concat(found, spaceCheck.Denied(), corruptionCheck.Denied(), groupListCheck.Denied())
	} else {
		run(spaceCheck, c.checkDisks)
		run(corruptionCheck, c.checkCorruption)
	}
	own := s.withoutCopiedServices(c.standbyStates(ctx))
	ofServices := slices.Concat(c.checkSchemaTopics(ctx, own), c.checkStateTopics(ctx, own))
	found = slices.Concat(found, s.withoutReported(ofServices), c.checkGroups(ctx, interval))
	run(openTxnCheck, c.checkTransactions)
	if c.isHidden(model.OffsetsTopic) { // the listing of the groups has tried it; other topics are omitted silently
		found = append(found, hiddenTopicCheck.Denied()...)
	}
	return found, ctx.Err()
}

// placement reports topics with replication factor 1, and leader imbalance between brokers.
func (s *Cluster) placement() (found []Problem) {
	if len(s.Brokers) < 2 {
		return nil
	}
	var single []string
	for _, p := range s.Partitions {
		if len(p.target()) == 1 && !slices.Contains(single, p.Topic) {
			single = append(single, p.Topic)
		}
	}
	if len(single) > 0 {
		found = append(found, Problem{
			Warn,
			fmt.Sprintf(
				"%s with replication factor 1 (first: %s): a broker outage makes partitions unavailable, "+
					"and a disk failure loses their records",
				human.Count(len(single), "topic", "topics"),
				single[0],
			),
			fmt.Sprintf("add replicas with `ottla cluster reassign %s --replication-factor %d --execute`",
				single[0], min(3, len(s.Brokers))),
		})
	}
	most := s.Brokers[0]
	least := s.Brokers[0]
	for _, b := range s.Brokers {
		if b.State != "live" || b.Task != "" {
			return found // leader imbalance is expected while a broker is fenced or has a rebalance task
		}
		if b.Leaders > most.Leaders {
			most = b
		}
		if b.Leaders < least.Leaders {
			least = b
		}
	}
	if most.Leaders > 2*least.Leaders+2 {
		found = append(found, Problem{
			Warn,
			fmt.Sprintf("leader imbalance: broker %d leads %s and broker %d only %d",
				most.ID, human.Count(most.Leaders, "partition", "partitions"), least.ID, least.Leaders),
			"preview a fix with `ottla cluster rebalance`, or with Apache Kafka use `ottla cluster reassign`",
		})
	}
	return found
}

// impossibleFactors reports topics that cannot be created on first use because their replication
// factor exceeds the brokers that take replicas. Ottla's nodes report the topics of the coordinators themselves.
func (s *Cluster) impossibleFactors() (found []Problem) {
	usable := s.placeableBrokers()
	brokers := human.Count(usable, "live broker", "live brokers")
	fix := "start more brokers, or lower it in the brokers' properties and restart them"
	switch {
	case usable < len(s.Brokers):
		brokers = human.Count(usable, "broker that is not drained", "brokers that are not drained")
		fix = "add a broker, or end a drain with `ottla cluster add BROKER --execute`"
	case usable > len(s.liveBrokers()):
		brokers = human.Count(usable, "registered broker", "registered brokers")
	}
	for _, c := range []struct {
		property, topic string
		level           Level
		effect          string
	}{
		{
			"offsets.topic.replication.factor",
			model.OffsetsTopic,
			Bad,
			model.OffsetsTopic + " cannot be created, so consumer groups are unavailable",
		},
		{
			"transaction.state.log.replication.factor",
			model.TxnTopic,
			Warn,
			model.TxnTopic + " cannot be created, so transactions are unavailable",
		},
		{"default.replication.factor", "", Warn, "a topic can be created only with an explicit replication factor"},
	} {
		exists := slices.ContainsFunc(s.Partitions, func(p Partition) bool { return p.Topic == c.topic })
		reported := c.topic != "" && s.reportsCoordinators()
		if n := s.factors[c.property]; n > usable && !exists && !reported {
			what := fmt.Sprintf("%s=%d exceeds the %s: %s", c.property, n, brokers, c.effect)
			found = append(found, Problem{c.level, what, fix})
		}
	}
	return found
}

// checkDisks reports log directories that are nearly full. Health reports those that are full or
// offline.
func (c *Client) checkDisks(ctx context.Context, s *Cluster) ([]Problem, error) {
	ctx, cancel := c.step(ctx)
	defer cancel()
	brokers := s.responsive()
	found := make([][]Problem, len(brokers))
	errs := make([]error, len(brokers))
	var wg sync.WaitGroup
	for i, id := range brokers {
		wg.Go(func() {
			dirs, err := c.adm.DescribeBrokerLogDirs(ctx, id, kadm.TopicsSet{})
			errs[i] = err
			for _, d := range dirs.Sorted() {
				if d.Err == nil && !s.reportsFull(id, d.Dir) {
					where := fmt.Sprintf("log directory %s of broker %d", d.Dir, id)
					found[i] = append(found[i], checkSpace(where, d.TotalBytes, d.UsableBytes)...)
				}
			}
		})
	}
	wg.Wait()
	return slices.Concat(found...), errors.Join(errs...)
}

// reportsFull reports whether Health already lists a log directory as full.
func (s *Cluster) reportsFull(broker int32, dir string) bool {
	return slices.ContainsFunc(s.problemsOf(s.node(broker)), func(p Problem) bool {
		return strings.Contains(p.What, dir+" is full")
	})
}

// checkSpace reports a disk with at most 10% free space; below 2% the level is Bad. It reports
// nothing if the sizes are unknown (total < 1 or usable < 0).
func checkSpace(where string, total, usable int64) []Problem {
	if total < 1 || usable < 0 || usable*10 > total {
		return nil
	}
	level := Warn
	if usable*50 < total {
		level = Bad
	}
	return []Problem{{
		level,
		fmt.Sprintf("low disk space: %s has %d%% free (%d MB), and writes are rejected when it is full",
			where, usable*100/total, usable/1e6),
		"lower retention.ms or retention.bytes of large topics, or enlarge the disk",
	}}
}

// longTxn is how long a transaction may be open before it is reported as long-running. For
// comparison, transaction.max.timeout.ms defaults to 15 minutes.
const longTxn = 5 * time.Minute

// checkTransactions reports hanging and long-running transactions.
func (c *Client) checkTransactions(ctx context.Context, s *Cluster) (found []Problem, err error) {
	scope := make(kadm.TopicsSet)
	for _, p := range s.Partitions {
		if p.Leader >= 0 {
			scope.Add(p.Topic, p.Partition)
		}
	}
	ctx, cancel := c.step(ctx)
	defer cancel()
	// One denied topic would fail the request for all topics.
	if denied := c.forbidden(ctx, kmsg.ACLOperationRead, scope.Topics()); len(denied) > 0 {
		check := openTxnCheck
		check.Subject += fmt.Sprintf(" in %s (first: %s)", human.Count(len(denied), "topic", "topics"), denied[0])
		found = check.Denied()
		for _, topic := range denied {
			delete(scope, topic)
		}
	}
	open, err := c.openTxns(ctx, scope)
	open, hidden := withoutHiddenTxns(open)
	if hidden {
		found = append(found, hangingTxnCheck.Denied()...)
	}
	for _, o := range open {
		name := fmt.Sprintf("%s-%d", o.Topic, o.Partition)
		held := fmt.Sprintf("read_committed consumers of %s are blocked at offset %d", name, o.Start)
		switch {
		case o.Hanging != "":
			found = append(found, Problem{
				Bad, fmt.Sprintf("hanging transaction: %s, because %s", held, o.HangingReason(human.Terminal)),
				fmt.Sprintf("abort it with `ottla txn abort %s --start-offset %d`", name, o.Start),
			})
		case o.Txn.Started != nil && time.Since(time.UnixMilli(int64(*o.Txn.Started))) > longTxn:
			found = append(found, Problem{
				Warn,
				fmt.Sprintf("long-running transaction: transactional id %s has been in a transaction since %s, and %s",
					o.Txn.ID, o.Txn.Started, held),
				fmt.Sprintf("run `ottla txn explain %s` for details", human.ShellWord(o.Txn.ID)),
			})
		}
	}
	return found, err
}
