package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/integrity"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/human"
)

// Loss is a plan for bringing a partition back online by accepting the loss of some records.
type Loss struct {
	Leader int32 // the current leader, or -1
	Needed bool  // false if the leader has lost no records; the fields below are then unset

	// Conflict is set, with Needed false, if a replica has committed records that the leader lacks.
	Conflict *Conflict

	Best        Replica   // the replica that becomes the leader
	Replicas    []Replica // all replicas that responded
	Unavailable []int32   // brokers whose replicas could not be queried

	// Surplus has, for each of Replicas, the number of its intact offsets that Best lacks.
	Surplus []model.Offset
}

// PlanLoss chooses the replica that leads a partition if its data loss is accepted, which
// determines the lost records. It requires Ottla brokers.
func (c *Client) PlanLoss(ctx context.Context, tp model.TopicPartition) (*Loss, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	meta, live, err := partitionMetadata(ctx, c.cl, tp)
	if err != nil {
		return nil, err
	}
	plan := &Loss{Leader: meta.Leader, Needed: true}
	for _, id := range meta.Replicas {
		var found []Replica
		if slices.Contains(live, id) {
			if found, err = ReadIntegrity(ctx, c.cl, id, &tp); err != nil {
				return nil, err
			}
		}
		plan.Replicas = append(plan.Replicas, found...)
		if len(found) == 0 {
			plan.Unavailable = append(plan.Unavailable, id)
		}
	}
	best := slices.IndexFunc(plan.Replicas, func(r Replica) bool { return r.Broker == meta.Leader })
	switch {
	case meta.Leader >= 0 && best < 0:
		return &Loss{Leader: meta.Leader}, nil
	case best >= 0 && len(plan.Replicas[best].Lost) == 0:
		return &Loss{Leader: meta.Leader, Conflict: conflictOf(plan.Replicas[best], meta.ISR, plan.Replicas)}, nil
	case best >= 0 && len(meta.ISR) > 1:
		return nil, fmt.Errorf(
			"%s: the leadership is moving from broker %d to a complete replica; retry in a few seconds",
			tp, meta.Leader)
	case len(plan.Replicas) == 0:
		return nil, fmt.Errorf(
			"%s: no replica is available: start one of the brokers %v (Apache Kafka brokers need kafka-leader-election.sh instead)",
			tp, plan.Unavailable)
	}
	gaps, err := fetch.Gaps(ctx, c.cl, tp.Topic)
	if err != nil {
		return nil, err
	}
	plan.choose(best, gaps.Of(tp.Topic, tp.Partition))
	return plan, nil
}

// choose sets Best and Surplus. best is the index of the leader in Replicas, or negative without one.
func (l *Loss) choose(best int, gaps gap.List) {
	var reports []integrity.Report
	for _, r := range l.Replicas {
		report := r.Report
		for _, g := range gaps { // a gap would outweigh any number of records
			report = report.Without(model.Offset(g.First), model.Offset(g.End))
		}
		reports = append(reports, report)
	}
	if best < 0 {
		best = integrity.MostComplete(reports)
	}
	l.Surplus = integrity.Surplus(reports, best)
	l.Best = l.Replicas[best]
}

// AcceptLoss applies a plan and returns the partition's leader.
func (c *Client) AcceptLoss(ctx context.Context, plan *Loss) (leader int32, err error) {
	if !plan.Needed {
		return plan.Leader, nil
	}
	ctx, cancel := c.Step(ctx)
	defer cancel()
	if leader, err = makeLeader(ctx, c.cl, plan.Best); err != nil {
		return -1, fmt.Errorf("%s: accepting the loss on broker %d: %w",
			plan.Best.TopicPartition, plan.Best.Broker, err)
	}
	return leader, nil
}

// AwaitingDirs returns the partitions that are offline because their only replica is in a missing log directory of a
// broker.
func (c *Client) AwaitingDirs(ctx context.Context, broker int32) (found []model.TopicPartition, _ error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	replicas, err := ReadIntegrity(ctx, c.cl, broker, nil)
	for _, r := range replicas {
		if r.DirMissing {
			found = append(found, r.TopicPartition)
		}
	}
	return found, err
}

// Replica is a broker's integrity report for its replica of a partition.
type Replica struct {
	integrity.Report
	model.TopicPartition
	Broker int32
	dir    string
}

// Reached returns the highest end offset that the replica has had.
func (r Replica) Reached() model.Offset {
	if n := len(r.Lost); n > 0 {
		return max(r.End, r.Lost[n-1][1])
	}
	return r.End
}

// LostOffsets formats the first few ranges of lost offsets.
func (r Replica) LostOffsets() string {
	const most = 5
	var ranges []string
	for _, lost := range r.Lost[:min(most, len(r.Lost))] {
		ranges = append(ranges, fmt.Sprintf("%d to %d", lost[0], lost[1]-1))
	}
	if more := len(r.Lost) - most; more > 0 {
		ranges = append(ranges, "and "+human.Count(more, "more range", "more ranges"))
	}
	return strings.Join(ranges, ", ")
}

// ReadIntegrity returns a broker's integrity report for one partition or, if only is nil, for all
// of its replicas that are or were corrupt, or have a conflict. Apache Kafka brokers return no reports.
func ReadIntegrity(
	ctx context.Context, cl *kgo.Client, id int32, only *model.TopicPartition,
) (found []Replica, err error) {
	req := kmsg.NewPtrDescribeLogDirsRequest()
	req.UnknownTags.Set(ottlatag.Integrity, nil)
	if only != nil {
		req.Topics = []kmsg.DescribeLogDirsRequestTopic{{Topic: only.Topic, Partitions: []int32{only.Partition}}}
	}
	resp, err := req.RequestWith(ctx, cl.Broker(int(id)))
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, fmt.Errorf("describing the log directories of broker %d: %w", id, err)
	}
	resp.UnknownTags.Each(func(tag uint32, dir []byte) {
		if tag == ottlatag.Integrity {
			found = append(found, Replica{
				Report:         integrity.Report{Quarantine: string(dir)},
				TopicPartition: model.TopicPartition{Topic: model.MetadataTopic},
				Broker:         id,
			})
		}
	})
	for _, d := range resp.Dirs {
		for _, t := range d.Topics {
			for _, p := range t.Partitions {
				p.UnknownTags.Each(func(tag uint32, value []byte) {
					r := Replica{
						TopicPartition: model.TopicPartition{Topic: t.Topic, Partition: p.Partition},
						Broker:         id,
						dir:            d.Dir,
					}
					if tag == ottlatag.Integrity && json.Unmarshal(value, &r.Report) == nil {
						found = append(found, r)
					}
				})
			}
		}
	}
	return found, nil
}

// partitionMetadata returns a partition's current metadata and the ids of the live brokers.
func partitionMetadata(ctx context.Context, cl *kgo.Client, tp model.TopicPartition) (
	p kadm.PartitionDetail, live []int32, err error,
) {
	meta, err := ReadMetadata(ctx, cl, tp.Topic)
	if err != nil {
		return p, nil, err
	}
	if err := meta.Topics[tp.Topic].Err; err != nil {
		return p, nil, TopicError(tp.Topic, err)
	}
	p, ok := meta.Topics[tp.Topic].Partitions[tp.Partition]
	if !ok {
		return p, nil, fmt.Errorf("topic %s has no partition %d", tp.Topic, tp.Partition)
	}
	return p, meta.Brokers.NodeIDs(), nil
}

// makeLeader requests that a replica accept its data loss, and triggers an unclean election if the
// controller does not elect a leader. It returns the partition's leader.
func makeLeader(ctx context.Context, cl *kgo.Client, r Replica) (int32, error) {
	if len(r.Lost) > 0 {
		req := kmsg.NewPtrAlterReplicaLogDirsRequest()
		req.UnknownTags.Set(ottlatag.AcceptLoss, []byte(feature.AcceptLoss))
		req.Dirs = []kmsg.AlterReplicaLogDirsRequestDir{
			{
				Dir:    r.dir,
				Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: r.Topic, Partitions: []int32{r.Partition}}},
			},
		}
		resp, err := req.RequestWith(ctx, cl.Broker(int(r.Broker)))
		if err != nil {
			return -1, err
		}
		if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
			return -1, errors.New("the partition is missing from the AlterReplicaLogDirs response")
		}
		if err := kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode); errors.Is(err, kerr.ElectionNotNeeded) {
			return -1, errors.New("another replica became the leader in the meantime; nothing was changed")
		} else if err != nil {
			return -1, err
		}
	}
	elected := false
	for range retry.Every(100 * time.Millisecond).Loop(ctx) {
		meta, _, err := partitionMetadata(ctx, cl, r.TopicPartition)
		if err != nil || meta.Leader >= 0 {
			return meta.Leader, err
		}
		if !elected && !slices.Contains(meta.OfflineReplicas, r.Broker) {
			err := electUnclean(ctx, cl, r, false)
			elected = err == nil || errors.Is(err, kerr.ElectionNotNeeded)
			// With the last error, the controller does not see the replica as online yet.
			if !elected && !errors.Is(err, kerr.EligibleLeadersNotAvailable) {
				return -1, err
			}
		}
	}
	return -1, fmt.Errorf("waiting for a leader: %w", ctx.Err())
}

// electUnclean requests an unclean election of a replica. With replace, the partition may have a leader.
func electUnclean(ctx context.Context, cl *kgo.Client, r Replica, replace bool) error {
	req := kmsg.NewPtrElectLeadersRequest()
	req.ElectionType = int8(kadm.ElectLiveReplica)
	req.Topics = []kmsg.ElectLeadersRequestTopic{{Topic: r.Topic, Partitions: []int32{r.Partition}}}
	req.UnknownTags.Set(ottlatag.Candidate, strconv.AppendInt(nil, int64(r.Broker), 10))
	if replace {
		req.UnknownTags.Set(ottlatag.ReplaceLeader, nil)
	}
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return err
	}
	code := resp.ErrorCode
	if code == 0 && len(resp.Topics) == 1 && len(resp.Topics[0].Partitions) == 1 {
		code = resp.Topics[0].Partitions[0].ErrorCode
	}
	return kerr.ErrorForCode(code)
}
