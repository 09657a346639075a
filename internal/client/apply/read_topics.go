package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/metadata/mirror"
)

func (r *reader) readTopics(ctx context.Context) error {
	clear(r.have.Topics) // of an earlier attempt
	visible, err := admin.Topics(ctx, r.via(r.broker))
	if err != nil {
		return err
	}
	if err := r.checkAbsence(ctx, visible); err != nil {
		return err
	}
	if err := r.findInternal(ctx, visible); err != nil {
		return err
	}
	if err := r.readMirrors(ctx, visible); err != nil {
		return err
	}
	var described []string
	for name, topic := range visible {
		_, wanted := r.want.Topics[name]
		_, internal := r.have.Internal[name]
		if wanted || !internal && r.scope.Has(manifest.Topics, name) {
			if err := topic.Err; err != nil {
				return fmt.Errorf("topic %s: %w", name, err)
			}
			described = append(described, name)
		} else if _, isView := r.want.Views[name]; isView {
			r.have.Topics[name] = manifest.Topic{} // only its existence matters
		}
	}
	slices.Sort(described)
	targets, err := r.targetReplicas(ctx, visible, described)
	if err != nil {
		return err
	}
	return describe(ctx, r.via(r.broker), manifest.Topics, described, func(name string, entries []configEntry) {
		r.have.Topics[name] = manifest.Topic{
			Partitions:        int32(len(visible[name].Partitions)),
			ReplicationFactor: replicationFactor(visible[name], targets[name]),
			Config:            overrides(manifest.Key{Kind: manifest.Topics, Name: name}, entries),
		}
	})
}

// readMirrors finds the topics that a standby copies, and the wanted ones that it would.
func (r *reader) readMirrors(ctx context.Context, visible kadm.TopicDetails) error {
	states, err := admin.StandbyStates(ctx, r.via(r.broker))
	if err != nil {
		return err
	}
	r.have.Mirrors = map[string]string{}
	for name, t := range states.Topics {
		if t.State == mirror.Mirroring {
			r.have.Mirrors[name] = t.Standby
		}
	}
	missing := slices.DeleteFunc(names(r.want.Topics), func(name string) bool {
		_, exists := visible[name]
		return exists
	})
	if len(r.have.Mirrors) == 0 || len(missing) == 0 {
		return nil
	}
	states, err = admin.StandbyStates(ctx, r.via(r.broker), missing...)
	r.have.Awaited = states.Awaited
	return err
}

// checkAbsence returns an error if topics may be missing from a list only because the user may not describe them. A
// broker denies a request for a name whether or not the topic exists, so a made-up name tests a pattern.
func (r *reader) checkAbsence(ctx context.Context, visible kadm.TopicDetails) error {
	meanings := map[string]string{}
	for _, pattern := range r.scope[manifest.Topics] {
		meanings[strings.ReplaceAll(pattern, "*", admin.ProbeName)] = "all topics that match " + pattern
	}
	for name := range r.want.Topics {
		meanings[name] = "topic " + name
	}
	maps.DeleteFunc(meanings, func(name, _ string) bool {
		_, listed := visible[name]
		return listed
	})
	if len(meanings) == 0 {
		return nil
	}
	results, err := admin.Topics(ctx, r.via(r.broker), names(meanings)...)
	if err != nil {
		return err
	}
	for _, name := range names(results) {
		switch err := results[name].Err; {
		case err == nil: // it has just been created
			visible[name] = results[name]
		case isDenied(err):
			return fmt.Errorf("the user needs Describe on %s: %w", meanings[name], err)
		case !errors.Is(err, kerr.UnknownTopicOrPartition) && !errors.Is(err, kerr.InvalidTopicException):
			return fmt.Errorf("%s: %w", meanings[name], err)
		}
	}
	return nil
}

// rolesByName returns the roles that the names of topics show.
func rolesByName(visible kadm.TopicDetails) map[string]admin.TopicRole {
	exists := func(name string) bool {
		_, listed := visible[name]
		return listed
	}
	roles := make(map[string]admin.TopicRole, len(visible))
	for name := range visible {
		roles[name] = admin.RoleByName(name, exists)
	}
	return roles
}

// markInternal records the topics that are internal by their names, and reports whether SQL's catalog is among them.
func (r *reader) markInternal(visible kadm.TopicDetails) (hasCatalog bool) {
	for name, role := range rolesByName(visible) {
		hasCatalog = hasCatalog || role == admin.SQLCatalogTopic
		if role != admin.UserTopic {
			r.have.Internal[name] = role.Holds()
		} else if visible[name].IsInternal {
			r.have.Internal[name] = "state of the cluster"
		}
	}
	return hasCatalog
}

// findInternal finds the internal topics. It looks beyond their names only if topics are pruned or exported.
func (r *reader) findInternal(ctx context.Context, visible kadm.TopicDetails) error {
	hasCatalog := r.markInternal(visible)
	if !r.scope.Covers(manifest.Topics) {
		return nil
	}
	if hasCatalog {
		if err := r.readViews(ctx); err != nil {
			return fmt.Errorf("cannot tell which topics belong to SQL views: %w", err)
		}
	}
	roles, err := r.admin().ServiceTopics(ctx)
	for name, role := range roles {
		r.have.Internal[name] = role.Holds()
	}
	return err
}

// protectServiceTopics reads the first records of the compacted topics that a plan would delete, because a registry or
// Connect may use any name.
func (r *reader) protectServiceTopics(ctx context.Context, changes []*plan.Change) error {
	var doomed []string
	for _, change := range changes {
		if change.Kind == manifest.Topics && change.Action == plan.Delete {
			doomed = append(doomed, change.Name)
		}
	}
	const perCall = 100 // the time for each call is limited
	for batch := range slices.Chunk(doomed, perCall) {
		roles, err := r.admin().TopicRoles(ctx, batch...)
		if err != nil {
			return err
		}
		for name, role := range roles {
			r.have.Internal[name] = role.Holds()
		}
	}
	return nil
}

// targetReplicas returns, by topic and partition, how many replicas a running reassignment ends with. It needs a
// right to the cluster, so it is only requested if the numbers of replicas are not the wanted ones.
func (r *reader) targetReplicas(
	ctx context.Context, visible kadm.TopicDetails, topics []string,
) (map[string]map[int32]int, error) {
	if !slices.ContainsFunc(topics, func(name string) bool {
		want, wanted := r.want.Topics[name]
		factor := replicationFactor(visible[name], nil)
		return factor > 1 && (!wanted || want.ReplicationFactor > 0 && want.ReplicationFactor != factor)
	}) {
		return nil, nil
	}
	resp, err := kmsg.NewPtrListPartitionReassignmentsRequest().RequestWith(ctx, r.via(anyBroker))
	if err == nil {
		err = admin.ResponseError(resp.ErrorCode, resp.ErrorMessage)
	}
	if isDenied(err) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("listing the reassignments: %w", err)
	}
	targets := map[string]map[int32]int{}
	for _, topic := range resp.Topics {
		targets[topic.Topic] = map[int32]int{}
		for _, partition := range topic.Partitions {
			targets[topic.Topic][partition.Partition] = len(partition.Replicas) - len(partition.RemovingReplicas)
		}
	}
	return targets, nil
}

// replicationFactor returns the fewest replicas that a partition has after its reassignment.
func replicationFactor(topic kadm.TopicDetail, targets map[int32]int) (factor int16) {
	for _, partition := range topic.Partitions {
		if n := int16(cmp.Or(targets[partition.Partition], len(partition.Replicas))); factor == 0 || n < factor {
			factor = n
		}
	}
	return factor
}
