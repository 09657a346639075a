package runtime

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/groupoffset"
	"ottla.dev/ottla/internal/engine/topology"
)

// A reset makes an application start from the beginning, by deleting its consumer group and its internal topics. Both
// must go: with only the offsets deleted, the input would be added to the old counts a second time.
//
// A reset does not have the topology, and so finds internal topics by their names. That can be ambiguous:
// shop-eu-counts-changelog may belong to the application "shop" or to "shop-eu". PlanReset keeps such a topic if the
// other group exists, and returns a plan that can be shown before Reset carries it out.

// A ResetPlan lists the group and the topics that a reset deletes.
type ResetPlan struct {
	ID     string
	Group  bool     // the group exists; its offsets are deleted with it
	Inputs []string // the user topics with committed offsets
	Topics []string // the internal topics
	// Kept has the topics that are named like internal topics of this application, but may belong to another. It maps
	// each to the group of that other application. They are not deleted.
	Kept map[string]string
	// Grown has the inputs that seem to have got more partitions since the state was created. The old and the new
	// records of their keys are in different partitions, so a reset alone does not give right results.
	Grown []string
}

// ErrRunning means that an application cannot be reset, because its group has members.
var ErrRunning = errors.New("the application is running")

func errRunning(id string) error {
	return fmt.Errorf("%w: group %q has members; stop all instances, and after a crash wait for the session timeout",
		ErrRunning, id)
}

// isInternal reports whether a topic is named like an internal topic of an application.
func isInternal(id, topic string) bool {
	if topic == topology.LateTopic(id) {
		return true
	}
	name, ok := strings.CutPrefix(topic, id+"-")
	join, isTopic := strings.CutSuffix(name, "-topic") // the topics of a foreign-key join have this suffix
	return ok && (strings.HasSuffix(name, "-changelog") || strings.HasSuffix(name, "-repartition") ||
		isTopic && topology.RepartitionTopic(id, join) == topic)
}

// PlanReset finds the group and the internal topics of an application. It fails if instances are running.
func PlanReset(ctx context.Context, cl *kgo.Client, id string) (ResetPlan, error) {
	plan := ResetPlan{ID: id}
	adm := kadm.NewClient(cl)
	groups, err := admin.New(cl, admin.Options{}).GroupsByName(ctx)
	if err != nil {
		return plan, fmt.Errorf("cannot list the groups: %w", err)
	}
	offsets, err := groupoffset.Fetch(ctx, adm, id)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return plan, fmt.Errorf("cannot read the offsets of group %q: %w", id, err)
	}
	group, listed := groups[id]
	plan.Group = listed || len(offsets) > 0
	if listed && group.State != "Empty" && group.State != "Dead" {
		return plan, errRunning(id)
	}
	topics, err := listTopics(ctx, cl)
	if err != nil {
		return plan, fmt.Errorf("cannot list the topics: %w", err)
	}
	longer := slices.DeleteFunc(groups.Groups(), func(g string) bool { return !strings.HasPrefix(g, id+"-") })
	for _, topic := range slices.Sorted(maps.Keys(topics)) {
		_, read := offsets[topic]
		other := slices.IndexFunc(longer, func(g string) bool { return isInternal(g, topic) })
		switch {
		// An application commits no offsets for its own changelogs, so a changelog with offsets is an input.
		case !isInternal(id, topic) || read && strings.HasSuffix(topic, "-changelog"):
			if read {
				plan.Inputs = append(plan.Inputs, topic)
			}
		// The name also fits an application with a longer ID, and no committed offset shows that the topic is ours.
		case other >= 0 && !read:
			if plan.Kept == nil {
				plan.Kept = map[string]string{}
			}
			plan.Kept[topic] = longer[other]
		default:
			plan.Topics = append(plan.Topics, topic)
		}
	}
	plan.Grown = plan.grownInputs(topics)
	return plan, nil
}

// grownInputs compares the partition counts of the plan's topics. A changelog has as many partitions as the input of
// its store had. If no input or repartition topic has that count any more, one of the larger inputs has grown.
func (p *ResetPlan) grownInputs(partitions map[string]int) []string {
	isChangelog := func(topic string) bool { return strings.HasSuffix(topic, "-changelog") }
	read := map[int]bool{}
	for _, topic := range p.Inputs {
		read[partitions[topic]] = true
	}
	for _, topic := range p.Topics {
		if !isChangelog(topic) && topic != topology.LateTopic(p.ID) {
			read[partitions[topic]] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(p.Inputs), func(input string) bool {
		return !slices.ContainsFunc(p.Topics, func(topic string) bool {
			return isChangelog(topic) && !read[partitions[topic]] && partitions[topic] < partitions[input]
		})
	})
}

// GrownWarning is the warning for each topic of ResetPlan.Grown.
const GrownWarning = "an input has more partitions than the application's state, so the old and the new records of a " +
	"key can be in different partitions; a reset alone then gives wrong results, so call Repartition on its stream " +
	"before the first step with state"

// Reset deletes the group and the topics of a plan. Instances discard their local state when they next run, because the
// changelogs then have new topic IDs. If Reset fails part way, it can be planned and run again.
func Reset(ctx context.Context, cl *kgo.Client, plan ResetPlan) error {
	adm := kadm.NewClient(cl)
	// Delete the group first. If an instance has started meanwhile, the coordinator rejects this, and the topics stay.
	if plan.Group {
		resp, err := adm.DeleteGroup(ctx, plan.ID)
		if err == nil {
			err = resp.Err
		}
		if errors.Is(err, kerr.NonEmptyGroup) {
			return errRunning(plan.ID)
		} else if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
			return fmt.Errorf("cannot delete group %q: %w", plan.ID, err)
		}
	}
	if len(plan.Topics) == 0 {
		return nil
	}
	deleted, err := adm.DeleteTopics(ctx, plan.Topics...)
	if err != nil {
		return fmt.Errorf("cannot delete the internal topics: %w", err)
	}
	for _, t := range deleted.Sorted() {
		if t.Err != nil && !errors.Is(t.Err, kerr.UnknownTopicOrPartition) {
			err = errors.Join(err, fmt.Errorf("cannot delete topic %q: %w", t.Topic, needs("Delete", t.Err)))
		}
	}
	return err
}

// listTopics returns the partition count of each topic. Unlike kadm, it never uses cached metadata.
func listTopics(ctx context.Context, cl *kgo.Client) (map[string]int, error) {
	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, cl)
	if err != nil {
		return nil, err
	}
	partitions := map[string]int{}
	for _, t := range resp.Topics {
		if t.Topic != nil {
			partitions[*t.Topic] = len(t.Partitions)
		}
	}
	return partitions, nil
}
