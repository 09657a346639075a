package admin

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Membership is the number of members of a group, and what the client may do with the group.
type Membership struct {
	Members    int
	Operations []kmsg.ACLOperation
}

// DescribeMemberships describes many groups with one request for each type and coordinator.
// A group that could not be described is missing from the result.
func (c *Client) DescribeMemberships(ctx context.Context, groups []ListedGroup) map[string]Membership {
	ctx, cancel := c.step(ctx)
	defer cancel()
	found := make(map[string]Membership, len(groups))
	classic := kmsg.NewPtrDescribeGroupsRequest()
	consumer := kmsg.NewPtrConsumerGroupDescribeRequest()
	classic.IncludeAuthorizedOperations = true
	consumer.IncludeAuthorizedOperations = true
	share := &kmsg.ShareGroupDescribeRequest{IncludeAuthorizedOperations: true}
	streams := map[int32][]string{}
	for _, g := range groups {
		switch g.Type {
		case shareGroup:
			share.GroupIDs = append(share.GroupIDs, g.Group)
		case streamsGroup:
			streams[g.Coordinator] = append(streams[g.Coordinator], g.Group)
		case consumerGroup:
			consumer.Groups = append(consumer.Groups, g.Group)
		case classicGroup, "":
			classic.Groups = append(classic.Groups, g.Group)
		}
	}
	add := func(name string, code int16, members int, operations int32) {
		if code == 0 {
			found[name] = Membership{members, kadm.DecodeACLOperations(operations)}
		}
	}
	// If some coordinators fail, the response still has the groups of the others.
	if len(classic.Groups) > 0 {
		resp, _ := classic.RequestWith(ctx, c.cl)
		for _, g := range deref(resp).Groups {
			add(g.Group, g.ErrorCode, len(g.Members), g.AuthorizedOperations)
		}
	}
	if len(consumer.Groups) > 0 {
		resp, _ := consumer.RequestWith(ctx, c.cl)
		for _, g := range deref(resp).Groups {
			add(g.Group, g.ErrorCode, len(g.Members), g.AuthorizedOperations)
		}
	}
	if len(share.GroupIDs) > 0 {
		resp, _ := share.RequestWith(ctx, c.cl)
		for _, g := range deref(resp).Groups {
			add(g.GroupID, g.ErrorCode, len(g.Members), g.AuthorizedOperations)
		}
	}
	for coordinator, names := range streams { // the client does not split this request
		resp, _ := (&kmsg.StreamsGroupDescribeRequest{
			Groups:                      names,
			IncludeAuthorizedOperations: true,
		}).RequestWith(ctx, c.cl.Broker(int(coordinator)))
		for _, g := range deref(resp).Groups {
			add(g.Group, g.ErrorCode, len(g.Members), g.AuthorizedOperations)
		}
	}
	return found
}

// DeleteGroups deletes groups, and waits for their coordinators. The result has the error of each group whose
// coordinator has responded.
func (c *Client) DeleteGroups(ctx context.Context, names ...string) (kadm.DeleteGroupResponses, error) {
	ctx, cancel := c.step(ctx)
	defer cancel()
	results := make(kadm.DeleteGroupResponses)
	pending := slices.Clone(names)
	_, err := Retry(ctx, func() (kadm.DeleteGroupResponses, error) {
		resp, err := c.adm.DeleteGroups(ctx, pending...)
		for name, r := range resp {
			r.Err = c.repeats.Filter(kmsg.DeleteGroups, r.Err)
			results[name] = r
		}
		pending = slices.DeleteFunc(pending, func(name string) bool {
			r, responded := resp[name]
			return responded && !isTransient(r.Err)
		})
		return resp, err
	})
	return results, err
}

// DeleteGroup deletes a group that has no members, and its committed offsets.
func (c *Client) DeleteGroup(ctx context.Context, name string) error {
	resp, err := c.DeleteGroups(ctx, name)
	if r, ok := resp[name]; ok && r.Err == nil {
		return nil
	} else if ok {
		err = WithMessage(r.Err, r.ErrMessage)
	} else if err == nil {
		err = ErrNoResult
	}
	return GroupError(name, Unshard(err))
}
