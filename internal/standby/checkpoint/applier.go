package checkpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

const (
	// renewalInterval is how often unchanged offsets are committed again, so that they do not expire. If the retention is
	// shorter, the next Apply finds them missing.
	renewalInterval = time.Hour
	parallelGroups  = 32
)

var (
	errMembers   = errors.New("it has members in the standby, so its offsets are not copied")
	errOtherType = errors.New("it is a share group in only one of the clusters, so its offsets are not copied")
)

// An Applier commits the group offsets of one standby's checkpoints. It is safe for concurrent use.
type Applier struct {
	client *kgo.Client
	admin  *admin.Client

	mu      sync.Mutex
	ledger  ledger
	renewed map[string]time.Time // when all offsets of a group were last committed
}

// NewApplier returns an applier for the local cluster. written is the standby's Store.Ledger.
func NewApplier(local *kgo.Client, written *Document) *Applier {
	return &Applier{
		client: local,
		admin:  admin.New(local, admin.Options{Timeout: stepTimeout}),
		ledger: ledger{stored: written},
	}
}

// A groupChange is what makes the offsets of a group those of a checkpoint.
type groupChange struct {
	name       string
	share      bool
	partitions int // in the checkpoint
	commit     map[model.TopicIDPartition]Offset
	remove     map[model.TopicIDPartition]Offset
	err        error
}

// localGroups are the groups of the standby's cluster.
type localGroups struct {
	listed  map[string]admin.ListedGroup
	offsets groupOffsets
}

// Apply makes the offsets of groups in the topics those of a checkpoint, whose records must have been copied. It leaves
// alone the topics that the checkpoint lacks, and deletes only offsets that the standby has written.
//
// It returns the groups in the order of their names. One that has members, or whose offsets are rejected, has a problem.
// An error means that another call may get further.
func (a *Applier) Apply(ctx context.Context, c *Checkpoint, topics []Topic) ([]standbyop.GroupStatus, error) {
	return a.apply(ctx, c, topics, applyMode{list: a.listAll, save: a.ledger.save})
}

// applyMode has the steps in which Apply and ApplyForFailover differ.
type applyMode struct {
	// skips, unless it is nil, selects groups to leave alone.
	skips func(group string) bool
	// list returns the cluster's groups, of which only the wanted ones matter.
	list func(ctx context.Context, wanted []string) ([]admin.ListedGroup, error)
	save func(context.Context) error
}

func (a *Applier) listAll(ctx context.Context, _ []string) ([]admin.ListedGroup, error) {
	return a.admin.ListGroups(ctx)
}

func (a *Applier) apply(
	ctx context.Context, c *Checkpoint, topics []Topic, mode applyMode,
) ([]standbyop.GroupStatus, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if err := a.ledger.load(ctx); err != nil {
		return nil, err
	}
	covered := slices.DeleteFunc(slices.Clone(topics), func(t Topic) bool {
		_, found := c.Partitions[model.TopicIDPartition{ID: t.ID}]
		return !found
	})
	names := map[model.UUID]string{}
	byID := map[model.UUID]Topic{}
	for _, t := range covered {
		names[t.ID] = t.Name
		byID[t.ID] = t
	}
	groups := slices.AppendSeq(slices.Collect(maps.Keys(c.Groups)), maps.Keys(a.ledger.written))
	slices.Sort(groups)
	groups = slices.Compact(groups)
	if mode.skips != nil {
		groups = slices.DeleteFunc(groups, mode.skips)
	}
	local, err := a.readLocal(ctx, groups, newTopicSet(covered), mode)
	if err != nil {
		return nil, err
	}
	changes := make([]*groupChange, len(groups))
	for i, name := range groups {
		changes[i] = a.plan(name, c.Groups[name], local, byID)
	}
	// An offset is in the ledger before it is written. If the ledger cannot be saved, current offsets still matter more.
	saveErr := mode.save(ctx)
	var g errgroup.Group
	g.SetLimit(parallelGroups)
	for _, change := range changes {
		g.Go(func() error {
			if change.err == nil {
				change.err = change.execute(ctx, a.client, names)
			}
			return nil
		})
	}
	_ = g.Wait() // the errors are in the changes
	statuses, err := a.conclude(changes)
	return statuses, cmp.Or(err, saveErr)
}

// readLocal reads what is there, because a local consumer, a tool or expiry may have changed what was written.
func (a *Applier) readLocal(
	ctx context.Context, sorted []string, topics topicSet, mode applyMode,
) (localGroups, error) {
	local := localGroups{listed: map[string]admin.ListedGroup{}, offsets: groupOffsets{}}
	if len(sorted) == 0 {
		return local, nil
	}
	listed, err := mode.list(ctx, sorted)
	if err != nil {
		return local, fmt.Errorf("cannot list the standby's groups: %w", err)
	}
	var idle []admin.ListedGroup
	for _, g := range listed {
		local.listed[g.Group] = g
		if _, wanted := slices.BinarySearch(sorted, g.Group); wanted && !hasMembers(g) {
			idle = append(idle, g)
		}
	}
	local.offsets, err = readListed(ctx, a.client, idle, topics)
	return local, err
}

// plan returns the change of a group in the topics, and brings the ledger up to date for it.
func (a *Applier) plan(name string, source Group, local localGroups, topics map[model.UUID]Topic) *groupChange {
	listed, exists := local.listed[name]
	change := &groupChange{
		name:   name,
		share:  listed.Type == shareType || !exists && source.Share,
		commit: map[model.TopicIDPartition]Offset{},
		remove: map[model.TopicIDPartition]Offset{},
	}
	switch {
	case exists && hasMembers(listed):
		change.err = errMembers
	case len(source.Offsets) > 0 && source.Share != change.share:
		change.err = errOtherType
	}
	present := local.offsets[name].Offsets
	for id, written := range a.ledger.written[name] {
		_, wanted := source.Offsets[id]
		has, found := present[id]
		isOwn := found && (written == model.NoOffset || written == has.Offset)
		switch {
		case topics[id.ID].Name == "":
		case errors.Is(change.err, errMembers) && topics[id.ID].Adopted: // they may be left from before the adoption
		case errors.Is(change.err, errMembers), !wanted && !isOwn: // from now on, the offsets are the members'
			a.ledger.forget(name, id)
		case !wanted:
			change.remove[id] = has
		}
	}
	renew := !change.share && time.Since(a.renewed[name]) > renewalInterval
	for id, offset := range source.Offsets {
		if topics[id.ID].Name == "" {
			continue
		}
		change.partitions++
		if has, found := present[id]; change.err == nil && (renew || !found || has != offset) {
			change.commit[id] = offset
			a.ledger.set(name, id, model.NoOffset) // until the commit has succeeded, either value may be there
		}
	}
	if change.share {
		change.keepSharedTopics(source)
	}
	return change
}

// keepSharedTopics leaves the start offsets of a topic that the source's group still reads, because those of a share
// group can be deleted only for whole topics.
func (g *groupChange) keepSharedTopics(source Group) {
	read := map[model.UUID]bool{}
	for id := range source.Offsets {
		read[id.ID] = true
	}
	maps.DeleteFunc(g.remove, func(id model.TopicIDPartition, _ Offset) bool { return read[id.ID] })
}

// conclude takes note of what was written.
func (a *Applier) conclude(changes []*groupChange) (statuses []standbyop.GroupStatus, failure error) {
	renewed := map[string]time.Time{}
	for _, g := range changes {
		renewed[g.name] = a.renewed[g.name]
		status := standbyop.GroupStatus{Name: g.name, Partitions: g.partitions}
		switch {
		case g.err == nil:
			for id, offset := range g.commit {
				a.ledger.set(g.name, id, offset.Offset)
			}
			if g.partitions > 0 && len(g.commit) == g.partitions {
				renewed[g.name] = time.Now()
			}
		case errclass.Is(g.err, errMembers, kerr.UnknownMemberID, kerr.NonEmptyGroup, kerr.GroupSubscribedToTopic):
			status.Problem = errMembers.Error()
		default:
			status.Problem = g.err.Error()
			rejected := errors.Is(g.err, errOtherType) || errclass.HasCode(g.err) && !isTransient(g.err)
			if !rejected {
				failure = cmp.Or(failure, fmt.Errorf("group %s: %w", g.name, g.err))
			}
		}
		if g.partitions > 0 || len(g.remove) > 0 && g.err != nil {
			statuses = append(statuses, status)
		}
	}
	a.renewed = renewed
	return statuses, failure
}
