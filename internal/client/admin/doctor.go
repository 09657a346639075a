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
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/human"
)

// Diagnose returns the problems of s, a result of InspectCluster, and those of further checks: replica placement, clock
// skew, disks, corruption, stalled groups and hanging transactions. Groups are sampled twice,
// interval apart. If a check fails, the problems found so far are returned with the error.
func (c *Client) Diagnose(ctx context.Context, s *Cluster, interval time.Duration) ([]Problem, error) {
	found := slices.Concat(s.Health(), s.placement(), s.impossibleFactors(), s.hiddenMinInsync())
	if s.controllerTime != 0 {
		found = append(found, checkClockSkew(time.UnixMilli(s.controllerTime).Sub(s.localTime))...)
	}
	disks, err := c.checkDisks(ctx, s)
	if err != nil {
		return append(found, disks...), fmt.Errorf("describing log directories: %w", err)
	}
	corrupt, err := c.checkCorruption(ctx, s)
	own := s.withoutCopiedServices(c.standbyStates(ctx))
	ofServices := s.withoutReported(slices.Concat(c.checkSchemaTopics(ctx, own), c.checkStateTopics(ctx, own)))
	found = slices.Concat(found, disks, corrupt, ofServices)
	if err != nil {
		return found, err
	}
	groups, err := c.checkGroups(ctx, interval)
	found = append(found, groups...)
	if err != nil {
		return found, fmt.Errorf("checking groups: %w", err)
	}
	txns, err := c.checkTransactions(ctx, s)
	if err != nil {
		err = fmt.Errorf("checking transactions: %w", err)
	}
	return append(found, txns...), err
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
// factor exceeds the number of live brokers. Ottla's nodes report those of the coordinators themselves.
func (s *Cluster) impossibleFactors() (found []Problem) {
	live := 0
	for _, b := range s.Brokers {
		if b.State == "live" {
			live++
		}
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
		if n := s.factors[c.property]; n > live && !exists && !reported {
			found = append(found, Problem{
				c.level,
				fmt.Sprintf("%s=%d exceeds the %s: %s",
					c.property, n, human.Count(live, "live broker", "live brokers"), c.effect),
				"start more brokers, or lower it in the brokers' properties and restart them",
			})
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

// checkGroups samples all groups twice, interval apart, and reports those that make too little progress.
func (c *Client) checkGroups(ctx context.Context, interval time.Duration) (found []Problem, err error) {
	listed, err := c.ListGroups(ctx)
	if errors.Is(err, errNoCoordinator) { // Health reports that, and the other groups can still be checked
		err = nil
	}
	if err != nil {
		return nil, err
	}
	unread := make(map[string]error)
	defer func() {
		for _, g := range listed {
			if err := unread[g.Group]; err != nil {
				found = append(found, Problem{
					Warn,
					fmt.Sprintf("%s could not be checked (first: %s): %v",
						human.Count(len(unread), "group", "groups"), g.Group, err),
					fixExplain(g.Group),
				})
				return
			}
		}
	}()
	sample := func() (map[string]*Group, error) {
		all := make(map[string]*Group)
		for _, g := range listed {
			now, err := c.DescribeGroup(ctx, g.Group)
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			if err == nil {
				all[g.Group] = now
				err = now.LagErr()
			}
			if err != nil && !errors.Is(err, kerr.GroupIDNotFound) && !errors.Is(err, errUnsupportedGroupType) { // deleted groups and unsupported group types have no offsets to check
				unread[g.Group] = err
			}
		}
		return all, nil
	}
	before, err := sample()
	if err != nil || len(before) == 0 {
		return nil, err
	}
	if err := retry.Sleep(ctx, interval); err != nil {
		return nil, err
	}
	after, err := sample()
	sampled := time.Now()
	for _, g := range listed {
		if was, now := before[g.Group], after[g.Group]; was != nil && now != nil {
			found = append(found, c.shareProblems(ctx, was, now)...)
			found = append(found, c.groupProblems(ctx, was, now, interval, sampled)...)
		}
	}
	return found, err
}

// groupProblems judges two samples of a group. Its arguments are those of judgeStalls.
func (c *Client) groupProblems(
	ctx context.Context, was, now *Group, interval time.Duration, sampled time.Time,
) []Problem {
	why := now.stuck(was)
	if now.Type == shareGroup {
		why = c.shareStall(ctx, was, now)
	} else if now.State == "Stable" {
		if neglected := now.neglected(was); why != "" || len(neglected) > 0 { // it may only commit rarely
			if found := c.judgeStalls(ctx, was, now, interval, sampled).problems(now, neglected); len(found) > 0 {
				return found
			}
		}
		return c.measurePace(ctx, was, now, interval).problems(now)
	}
	if why == "" || c.copiedBy(ctx, now) != "" {
		return nil
	}
	fix := fixExplain(now.Group)
	if len(now.Members) == 0 {
		fix = "start its consumers, or delete the group if it is unused; " + fix
	}
	return []Problem{{Warn, fmt.Sprintf("group %s %s", now.Group, why), fix}}
}

func fixExplain(group string) string {
	return fmt.Sprintf("run `ottla group explain %s` for details", human.ShellWord(group))
}

// stuck compares the group with an earlier sample and describes why it made no progress in between.
// It returns "" if the group is progressing or has nothing to consume. For a group that commits
// offsets, judgeStalls decides whether that is a stall.
func (g *Group) stuck(was *Group) string {
	switch g.State {
	case "Stable":
	case "Empty", "Dead":
		var facts []string
		if g.Lag > 0 {
			facts = append(facts, " and is "+g.behind())
		}
		if uncommitted := g.Uncommitted(); uncommitted != "" {
			facts = append(facts, ": "+uncommitted)
		}
		if len(facts) == 0 {
			return ""
		}
		return "has no members" + strings.Join(facts, "")
	default:
		if g.State == was.State && g.Epoch == was.Epoch {
			return fmt.Sprintf("is stuck in state %s, which blocks consumption", g.State)
		}
		return ""
	}
	var still []string
	for _, p := range g.Partitions {
		i := slices.IndexFunc(was.Partitions, func(q GroupPartition) bool {
			return q.Topic == p.Topic && q.Partition == p.Partition
		})
		if i < 0 || p.Lag == nil || was.Partitions[i].Lag == nil {
			continue
		}
		q := was.Partitions[i]
		if g.Type == shareGroup && (*p.Lag < *q.Lag || p.End != nil && q.End != nil && *p.End-*p.Lag > *q.End-*q.Lag) {
			continue // it has finished with records after its start offset
		}
		// The partition has lag in both samples, and its committed offset has not changed.
		if q := was.Partitions[i]; *q.Lag > 0 && *p.Lag > 0 && (p.Committed == nil) == (q.Committed == nil) &&
			(p.Committed == nil || *p.Committed == *q.Committed) {
			still = append(still, p.name())
		}
	}
	if len(still) == 0 {
		return ""
	}
	symptom := "commits no offsets"
	if g.Type == shareGroup {
		symptom = "finishes no records"
	}
	return fmt.Sprintf("is stalled on %s (first: %s): it has members and lag, but %s",
		human.Count(len(still), "partition", "partitions"), still[0], symptom)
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
	open, err := c.openTxns(ctx, scope)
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
