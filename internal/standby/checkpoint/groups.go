package checkpoint

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file reads the offsets of consumer groups and share groups, from the source or from the standby's own cluster.
//
// A group that is missing from a checkpoint counts as deleted, and loses its copied offsets. So a read must never
// mistake a failure for absence. If one coordinator is still loading, or a response omits a requested group, the whole
// read is retried or fails. GROUP_ID_NOT_FOUND is the only error that counts as a group without offsets.

// shareType is the type of a share group in a ListGroups response.
const shareType = "share"

// hasMembers reports whether a group may have members. That includes a group that is listed without a state, as before
// Kafka 2.6.
func hasMembers(g admin.ListedGroup) bool {
	return !strings.EqualFold(g.State, "Empty") && !strings.EqualFold(g.State, "Dead")
}

func splitByType(groups []admin.ListedGroup) (consumers, shares []string) {
	for _, g := range groups {
		if g.Type == shareType {
			shares = append(shares, g.Group)
		} else {
			consumers = append(consumers, g.Group)
		}
	}
	return consumers, shares
}

type groupPartition struct {
	group string
	model.TopicPartition
}

type offsetQuery struct {
	groups []string
	topics topicSet
	// stable leaves out the partitions for which an open transaction has an offset.
	stable bool
}

// readOffsets reads the committed offsets of consumer groups, and stores them in the map into. It sends one request to
// each coordinator, if that supports several groups in a request. With q.stable, it returns the partitions that it has
// left out because of open transactions.
func readOffsets(ctx context.Context, cl *kgo.Client, q offsetQuery, into groupOffsets) ([]groupPartition, error) {
	if len(q.groups) == 0 {
		return nil, nil
	}
	req := kmsg.NewPtrOffsetFetchRequest()
	req.RequireStable = q.stable
	for _, name := range q.groups {
		// Without a list of topics, the coordinator returns all offsets of the group. addOffsets picks the wanted
		// topics.
		g := kmsg.NewOffsetFetchRequestGroup()
		g.Group = name
		req.Groups = append(req.Groups, g)
	}
	return retryForResult(ctx, func(ctx context.Context) (unstable []groupPartition, _ error) {
		resp, err := req.RequestWith(ctx, cl)
		if err != nil {
			return nil, fmt.Errorf("cannot read the offsets of groups: %w", err)
		}
		responded := map[string]bool{}
		for _, g := range resp.Groups {
			responded[g.Group] = true
			pending, err := addOffsets(g, q.topics, into)
			if err != nil {
				return nil, groupError(g.Group, err)
			}
			unstable = append(unstable, pending...)
		}
		// A group that the response omits would otherwise look deleted.
		return unstable, checkResponded(q.groups, responded)
	})
}

// addOffsets stores the offsets of a consumer group (share is false in each call of set). It returns the partitions for
// which an open transaction has a pending offset.
func addOffsets(g kmsg.OffsetFetchResponseGroup, topics topicSet, into groupOffsets) ([]groupPartition, error) {
	if g.ErrorCode != 0 {
		return nil, unlessDeleted(kerr.ErrorForCode(g.ErrorCode))
	}
	var unstable []groupPartition
	for _, t := range g.Topics {
		if t.Topic == "" { // the response has only an ID, which the client could not resolve
			return nil, kerr.UnknownTopicID
		}
		for _, p := range t.Partitions {
			id, found := topics.find(t.Topic, p.Partition)
			tp := model.TopicPartition{Topic: t.Topic, Partition: p.Partition}
			switch {
			// The partition is not copied, so even its error does not matter.
			case !found:
			case p.ErrorCode == kerr.UnstableOffsetCommit.Code:
				unstable = append(unstable, groupPartition{g.Group, tp})
			case p.ErrorCode != 0:
				return nil, fmt.Errorf("%s: %w", tp, kerr.ErrorForCode(p.ErrorCode))
			case p.Metadata == nil:
				into.set(g.Group, false, id, Offset{Offset: model.Offset(p.Offset)})
			default:
				into.set(g.Group, false, id, Offset{Offset: model.Offset(p.Offset), Metadata: *p.Metadata})
			}
		}
	}
	return unstable, nil
}

// readShareOffsets adds the start offsets of share groups.
func readShareOffsets(ctx context.Context, cl *kgo.Client, groups []string, topics topicSet, into groupOffsets) error {
	if len(groups) == 0 {
		return nil
	}
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	for _, name := range groups {
		req.Groups = append(req.Groups, kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: name})
	}
	return retryStep(ctx, func(ctx context.Context) error {
		resp, err := req.RequestWith(ctx, cl)
		if err != nil {
			return fmt.Errorf("cannot read the offsets of share groups: %w", err)
		}
		responded := map[string]bool{}
		for _, g := range resp.Groups {
			responded[g.GroupID] = true
			if err := addShareOffsets(g, topics, into); err != nil {
				return groupError(g.GroupID, err)
			}
		}
		return checkResponded(groups, responded)
	})
}

func addShareOffsets(g kmsg.DescribeShareGroupOffsetsResponseGroup, topics topicSet, into groupOffsets) error {
	if g.ErrorCode != 0 {
		return unlessDeleted(admin.ResponseError(g.ErrorCode, g.ErrorMessage))
	}
	for _, t := range g.Topics {
		for _, p := range t.Partitions {
			id, found := topics.find(t.Topic, p.Partition)
			if !found {
				continue
			}
			if err := admin.ResponseError(p.ErrorCode, p.ErrorMessage); err != nil {
				return fmt.Errorf("%s-%d: %w", t.Topic, p.Partition, err)
			}
			into.set(g.GroupID, true, id, Offset{Offset: model.Offset(p.StartOffset)})
		}
	}
	return nil
}

// unlessDeleted returns nil if an error means that a group has been deleted since it was listed.
func unlessDeleted(err error) error {
	if errors.Is(err, kerr.GroupIDNotFound) {
		return nil
	}
	return err
}

// checkResponded returns an error if a response lacks one of the requested groups.
func checkResponded(groups []string, responded map[string]bool) error {
	for _, name := range groups {
		if !responded[name] {
			return groupError(name, admin.ErrNoResult)
		}
	}
	return nil
}

func groupError(name string, err error) error {
	return fmt.Errorf("cannot read the offsets of group %s: %w", name, err)
}
