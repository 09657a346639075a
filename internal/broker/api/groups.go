package api

import (
	"cmp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/api/codec"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/rebalance"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/acl"
)

// This file has the handlers for the classic group protocol, for committed offsets, and for listing and deleting
// groups. Package coord/group has the rules. A handler authorizes the request, passes it to the group's coordinator,
// and turns a failure of the coordinator into a code that clients can handle.
//
// A request can be authorized in part. If a client commits offsets for two topics and may read only one, the
// coordinator gets a request with that topic alone, and the handler adds the other topic's error to the response.

// serveMember calls serveByGroup after checking the Read permission that group members need.
func (c call) serveMember(group string, failed func(code int16) kmsg.Response) {
	if !c.may(acl.Read, acl.Group, group) {
		c.reply(failed(denied(acl.Group).Code))
		return
	}
	c.serveByGroup(group, failed)
}

// joinGroup handles JoinGroup (key 11, versions 0 to 9).
func (c call) joinGroup() {
	c.serveMember(c.msg.(*kmsg.JoinGroupRequest).Group, func(code int16) kmsg.Response {
		r := kmsg.NewPtrJoinGroupResponse()
		r.ErrorCode = code
		r.Generation = -1
		return r
	})
}

// syncGroup handles SyncGroup (key 14, versions 0 to 5). From v5 the request must specify the
// protocol type and name (KIP-559).
//
// While the group is loading, the response is REBALANCE_IN_PROGRESS, so that members rejoin.
// Clients do not expect COORDINATOR_LOAD_IN_PROGRESS here, and the Java consumer fails on it.
// Apache Kafka made the same substitution up to 3.9, but 4.4 sends the original code.
func (c call) syncGroup() {
	failed := func(code int16) kmsg.Response {
		if code == kerr.CoordinatorLoadInProgress.Code {
			code = kerr.RebalanceInProgress.Code
		}
		r := kmsg.NewPtrSyncGroupResponse()
		r.ErrorCode = code
		return r
	}
	req := c.msg.(*kmsg.SyncGroupRequest)
	if c.Version >= 5 && (req.ProtocolType == nil || req.Protocol == nil) {
		c.reply(failed(kerr.InconsistentGroupProtocol.Code))
		return
	}
	c.serveMember(req.Group, failed)
}

// heartbeat handles Heartbeat (key 12, versions 0 to 4). As in Kafka, it succeeds while the group
// is loading: the member's state is not known yet, and clients do not expect
// COORDINATOR_LOAD_IN_PROGRESS here.
func (c call) heartbeat() {
	c.serveMember(c.msg.(*kmsg.HeartbeatRequest).Group, func(code int16) kmsg.Response {
		if code == kerr.CoordinatorLoadInProgress.Code {
			code = 0
		}
		r := kmsg.NewPtrHeartbeatResponse()
		r.ErrorCode = code
		return r
	})
}

// leaveGroup handles LeaveGroup (key 13, versions 0 to 5).
func (c call) leaveGroup() {
	c.serveMember(c.msg.(*kmsg.LeaveGroupRequest).Group, func(code int16) kmsg.Response {
		r := kmsg.NewPtrLeaveGroupResponse()
		r.ErrorCode = code
		return r
	})
}

// offsetCommit handles OffsetCommit (key 8, versions 2 to 10).
func (c call) offsetCommit() {
	req := c.msg.(*kmsg.OffsetCommitRequest)
	if !c.may(acl.Read, acl.Group, req.Group) {
		c.reply(uncommitted(req.Topics, denied(acl.Group).Code))
		return
	}
	requested := *req
	var rejected []kmsg.OffsetCommitRequestTopic
	img := c.image()
	requested.Topics, rejected = filter(req.Topics, func(t *kmsg.OffsetCommitRequestTopic) bool {
		name, ok := topicName(img, t.Topic, t.TopicID, c.Version >= 10)
		return !ok || c.may(acl.Read, acl.Topic, name) // the coordinator reports an unknown topic ID
	})
	response := func(r *kmsg.OffsetCommitResponse) {
		r.Topics = append(uncommitted(rejected, denied(acl.Topic).Code).Topics, r.Topics...)
		c.reply(r)
	}
	if len(rejected) > 0 && len(requested.Topics) == 0 {
		response(kmsg.NewPtrOffsetCommitResponse())
		return
	}
	c.callGroup(req.Group, &requested, func(resp kmsg.Response, err error) {
		if err != nil {
			resp = uncommitted(requested.Topics, code(err))
		}
		response(resp.(*kmsg.OffsetCommitResponse))
	})
}

// uncommitted builds an OffsetCommit response with the same error code for every partition.
func uncommitted(topics []kmsg.OffsetCommitRequestTopic, code int16) *kmsg.OffsetCommitResponse {
	r := kmsg.NewPtrOffsetCommitResponse()
	for _, rt := range topics {
		t := kmsg.NewOffsetCommitResponseTopic()
		t.Topic = rt.Topic
		t.TopicID = rt.TopicID
		for _, rp := range rt.Partitions {
			p := kmsg.NewOffsetCommitResponseTopicPartition()
			p.Partition = rp.Partition
			p.ErrorCode = code
			t.Partitions = append(t.Partitions, p)
		}
		r.Topics = append(r.Topics, t)
	}
	return r
}

// filter returns the items that satisfy keep, and the remaining items. An empty result is nil.
func filter[T any](items []T, keep func(*T) bool) (kept, rest []T) {
	for i := range items {
		if keep(&items[i]) {
			kept = append(kept, items[i])
		} else {
			rest = append(rest, items[i])
		}
	}
	return kept, rest
}

// offsetDelete handles OffsetDelete (key 47, version 0).
func (c call) offsetDelete() {
	req := c.msg.(*kmsg.OffsetDeleteRequest)
	resp := kmsg.NewPtrOffsetDeleteResponse()
	if !c.may(acl.Delete, acl.Group, req.Group) {
		resp.ErrorCode = denied(acl.Group).Code
		c.reply(resp)
		return
	}
	requested := *req
	var rejected []kmsg.OffsetDeleteRequestTopic
	requested.Topics, rejected = filter(req.Topics, func(t *kmsg.OffsetDeleteRequestTopic) bool {
		return c.may(acl.Read, acl.Topic, t.Topic)
	})
	for _, rt := range rejected {
		t := kmsg.NewOffsetDeleteResponseTopic()
		t.Topic = rt.Topic
		for _, rp := range rt.Partitions {
			p := kmsg.NewOffsetDeleteResponseTopicPartition()
			p.Partition = rp.Partition
			p.ErrorCode = denied(acl.Topic).Code
			t.Partitions = append(t.Partitions, p)
		}
		resp.Topics = append(resp.Topics, t)
	}
	c.callGroup(req.Group, &requested, func(r kmsg.Response, err error) {
		if err != nil {
			resp.ErrorCode = code(err)
		} else {
			r := r.(*kmsg.OffsetDeleteResponse)
			resp.ErrorCode = r.ErrorCode
			resp.Topics = append(resp.Topics, r.Topics...)
		}
		// An error of the whole group replaces the results of the partitions.
		if resp.ErrorCode != 0 {
			resp.Topics = nil
		}
		c.reply(resp)
	})
}

// offsetFetch handles OffsetFetch (key 9, versions 1 to 10). v8 supports multiple groups (KIP-709);
// older requests are converted to that form, and their responses back.
//
// As in Kafka, an unavailable coordinator is reported as NOT_COORDINATOR. Java consumers before 3.9
// rediscover the coordinator on that code, but fail on COORDINATOR_NOT_AVAILABLE.
func (c call) offsetFetch() {
	req := c.msg.(*kmsg.OffsetFetchRequest)
	resp := kmsg.NewPtrOffsetFetchResponse()
	groups := req.Groups
	if c.Version < 8 {
		groups = []kmsg.OffsetFetchRequestGroup{oldOffsetFetch(req)}
	}
	resp.Groups = make([]kmsg.OffsetFetchResponseGroup, len(groups))
	img := c.image()
	var requested []int // indexes into groups
	kept := make([]kmsg.OffsetFetchRequestGroup, len(groups))
	rejected := make([][]kmsg.OffsetFetchRequestGroupTopic, len(groups))

	// Authorize each group and the topics that it names. A request for all topics is filtered afterwards, in
	// hideOffsets.
	for i, g := range groups {
		resp.Groups[i] = kmsg.NewOffsetFetchResponseGroup()
		resp.Groups[i].Group = g.Group
		if !c.may(acl.Describe, acl.Group, g.Group) {
			resp.Groups[i].ErrorCode = denied(acl.Group).Code
			continue
		}
		requested = append(requested, i)
		kept[i] = g
		if g.Topics != nil {
			kept[i].Topics, rejected[i] = filter(g.Topics, func(t *kmsg.OffsetFetchRequestGroupTopic) bool {
				name, ok := topicName(img, t.Topic, t.TopicID, c.Version >= 10)
				return ok && c.may(acl.Describe, acl.Topic, name)
			})
			if kept[i].Topics == nil { // nil would request all topics
				kept[i].Topics = []kmsg.OffsetFetchRequestGroupTopic{}
			}
		}
	}

	// The groups may belong to different coordinators, so each gets a request of its own.
	c.gather(len(requested), func(n int) (string, kmsg.Request) {
		i := requested[n]
		one := kmsg.NewPtrOffsetFetchRequest()
		one.SetVersion(max(c.Version, 8))
		one.Groups = kept[i : i+1]
		one.RequireStable = req.RequireStable
		return groups[i].Group, one
	}, func(n int, r kmsg.Response, err error) {
		i := requested[n]
		if err != nil {
			if resp.Groups[i].ErrorCode = code(err); resp.Groups[i].ErrorCode == kerr.CoordinatorNotAvailable.Code {
				resp.Groups[i].ErrorCode = kerr.NotCoordinator.Code
			}
			return
		}
		resp.Groups[i] = r.(*kmsg.OffsetFetchResponse).Groups[0]
		c.hideOffsets(img, &resp.Groups[i], groups[i].Topics == nil, rejected[i])
	}, func() {
		if c.Version < 8 {
			oldOffsetFetchResponse(req, resp, c.Version)
		}
		c.reply(resp)
	})
}

// hideOffsets removes unauthorized topics from a response that lists all of a group's offsets.
// Requested topics that are unauthorized or have unknown IDs are appended last with an error, as in
// Kafka.
func (c call) hideOffsets(
	img *image.Image, g *kmsg.OffsetFetchResponseGroup, all bool, rejected []kmsg.OffsetFetchRequestGroupTopic,
) {
	if g.ErrorCode != 0 {
		return
	}
	if all && c.s.cfg.Authorizer != nil {
		g.Topics, _ = filter(g.Topics, func(t *kmsg.OffsetFetchResponseGroupTopic) bool {
			name, ok := topicName(c.image(), t.Topic, t.TopicID, c.Version >= 10)
			return ok && c.may(acl.Describe, acl.Topic, name)
		})
	}
	for _, rt := range rejected {
		t := kmsg.NewOffsetFetchResponseGroupTopic()
		t.Topic = rt.Topic
		t.TopicID = rt.TopicID
		why := denied(acl.Topic)
		if _, ok := img.TopicByID(rt.TopicID); !ok && c.Version >= 10 {
			why = kerr.UnknownTopicID
		}
		for _, rp := range rt.Partitions {
			p := kmsg.NewOffsetFetchResponseGroupTopicPartition()
			p.Partition = rp
			p.Offset = -1
			p.LeaderEpoch = -1
			p.Metadata = new(string)
			p.ErrorCode = why.Code
			t.Partitions = append(t.Partitions, p)
		}
		g.Topics = append(g.Topics, t)
	}
}

// oldOffsetFetch converts a request below version 8 to one group of the newer form. It keeps the difference between nil
// (all topics) and an empty list.
func oldOffsetFetch(req *kmsg.OffsetFetchRequest) kmsg.OffsetFetchRequestGroup {
	g := kmsg.NewOffsetFetchRequestGroup()
	g.Group = req.Group
	g.MemberEpoch = -1
	if req.Topics != nil {
		g.Topics = make([]kmsg.OffsetFetchRequestGroupTopic, 0, len(req.Topics))
	}
	for _, t := range req.Topics {
		gt := kmsg.NewOffsetFetchRequestGroupTopic()
		gt.Topic = t.Topic
		gt.Partitions = t.Partitions
		g.Topics = append(g.Topics, gt)
	}
	return g
}

// oldOffsetFetchResponse converts a single-group response to the layout of versions below 8.
// Version 1 has no top-level error code, so the error is set on every partition.
func oldOffsetFetchResponse(req *kmsg.OffsetFetchRequest, resp *kmsg.OffsetFetchResponse, version int16) {
	g := resp.Groups[0]
	resp.Groups = nil
	resp.ErrorCode = g.ErrorCode
	for _, gt := range g.Topics {
		t := kmsg.NewOffsetFetchResponseTopic()
		t.Topic = gt.Topic
		for _, gp := range gt.Partitions {
			p := kmsg.NewOffsetFetchResponseTopicPartition()
			p.Partition = gp.Partition
			p.Offset = gp.Offset
			p.LeaderEpoch = gp.LeaderEpoch
			p.Metadata = gp.Metadata
			p.ErrorCode = gp.ErrorCode
			t.Partitions = append(t.Partitions, p)
		}
		resp.Topics = append(resp.Topics, t)
	}
	if version >= 2 || g.ErrorCode == 0 {
		return
	}
	for _, rt := range req.Topics {
		t := kmsg.NewOffsetFetchResponseTopic()
		t.Topic = rt.Topic
		for _, rp := range rt.Partitions {
			p := kmsg.NewOffsetFetchResponseTopicPartition()
			p.Partition = rp
			p.Offset = -1
			p.Metadata = new(string)
			p.ErrorCode = g.ErrorCode
			t.Partitions = append(t.Partitions, p)
		}
		resp.Topics = append(resp.Topics, t)
	}
}

// describeGroups handles DescribeGroups (key 15, versions 0 to 6).
func (c call) describeGroups() {
	req := c.msg.(*kmsg.DescribeGroupsRequest)
	resp := kmsg.NewPtrDescribeGroupsResponse()
	failed := func(group string, code int16) {
		g := kmsg.NewDescribeGroupsResponseGroup()
		g.Group = group
		g.ErrorCode = code
		g.AuthorizedOperations = opsOmitted
		resp.Groups = append(resp.Groups, g)
	}
	requested, rejected := c.visible(req.Groups)
	for _, group := range rejected {
		failed(group, denied(acl.Group).Code)
	}
	wantsAwaited := tagged(&req.UnknownTags, ottlatag.Rebalance, rebalance.Ask)
	c.gather(len(requested), func(i int) (string, kmsg.Request) {
		one := kmsg.NewPtrDescribeGroupsRequest()
		one.SetVersion(c.Version)
		if wantsAwaited {
			one.UnknownTags.Set(ottlatag.Rebalance, []byte(rebalance.Ask))
		}
		one.Groups = requested[i : i+1]
		return requested[i], one
	}, func(i int, r kmsg.Response, err error) {
		if err != nil {
			failed(requested[i], code(err))
			return
		}
		g := r.(*kmsg.DescribeGroupsResponse).Groups[0]
		if req.IncludeAuthorizedOperations && c.Version >= 3 && g.ErrorCode == 0 {
			g.AuthorizedOperations = c.operations(acl.Group, requested[i])
		}
		resp.Groups = append(resp.Groups, g)
	}, func() {
		inOrder(resp.Groups, req.Groups, func(g *kmsg.DescribeGroupsResponseGroup) string { return g.Group })
		c.reply(resp)
	})
}

// visible splits groups by whether the client may describe them.
func (c call) visible(groups []string) (visible, rejected []string) {
	return filter(groups, func(group *string) bool { return c.may(acl.Describe, acl.Group, *group) })
}

// inOrder sorts results into the order of the names in the request, since coordinators respond in any order.
func inOrder[T any](results []T, names []string, name func(*T) string) {
	at := make(map[string]int, len(names))
	for i, n := range names {
		at[n] = i
	}
	slices.SortStableFunc(results, func(a, b T) int { return cmp.Compare(at[name(&a)], at[name(&b)]) })
}

// deleteGroups handles DeleteGroups (key 42, versions 0 to 3).
func (c call) deleteGroups() {
	req := c.msg.(*kmsg.DeleteGroupsRequest)
	resp := kmsg.NewPtrDeleteGroupsResponse()
	failed := func(group string, code int16) {
		g := kmsg.NewDeleteGroupsResponseGroup()
		g.Group = group
		g.ErrorCode = code
		resp.Groups = append(resp.Groups, g)
	}
	requested, rejected := filter(req.Groups, func(group *string) bool { return c.may(acl.Delete, acl.Group, *group) })
	for _, group := range rejected {
		failed(group, denied(acl.Group).Code)
	}
	c.gather(len(requested), func(i int) (string, kmsg.Request) {
		one := kmsg.NewPtrDeleteGroupsRequest()
		one.SetVersion(c.Version)
		one.Groups = requested[i : i+1]
		return requested[i], one
	}, func(i int, r kmsg.Response, err error) {
		if err != nil {
			failed(requested[i], code(err))
			return
		}
		resp.Groups = append(resp.Groups, r.(*kmsg.DeleteGroupsResponse).Groups[0])
	}, func() {
		inOrder(resp.Groups, req.Groups, func(g *kmsg.DeleteGroupsResponseGroup) string { return g.Group })
		c.reply(resp)
	})
}

// listGroups handles ListGroups (key 16, versions 0 to 5), which lists the groups of all
// coordinators on this node. v4 adds a state filter and v5 a type filter.
func (c call) listGroups() {
	type row = kmsg.ListGroupsResponseGroup
	resp := kmsg.NewPtrListGroupsResponse()
	// Describe on the cluster shows all groups. Without it, the client sees the groups that it may describe.
	all := c.mayClusterQuiet(acl.Describe)
	coordinatorList[row]{
		topic:   model.OffsetsTopic,
		request: c.msg,
		rowsOf:  func(r kmsg.Response) []row { return r.(*kmsg.ListGroupsResponse).Groups },
		choose: func(rows []*row) ([]*row, error) {
			rows = slices.DeleteFunc(rows, func(g *row) bool {
				return !all && !c.mayQuiet(acl.Describe, acl.Group, g.Group)
			})
			slices.SortFunc(rows, func(a, b *row) int { return strings.Compare(a.Group, b.Group) })
			return rows, nil
		},
		size: func(g *row) int { return stringsSize(g.Group, g.ProtocolType, g.GroupState, g.GroupType) + 1 },
		write: func(w *codec.Writer, g *row) {
			w.String(g.Group)
			w.String(g.ProtocolType)
			if c.Version >= 4 {
				w.String(g.GroupState)
			}
			if c.Version >= 5 {
				w.String(g.GroupType)
			}
		},
		head: resp,
		code: &resp.ErrorCode,
		writeHead: func(w *codec.Writer) {
			if c.Version >= 1 {
				w.Int32(resp.ThrottleMillis)
			}
			w.Int16(resp.ErrorCode)
		},
	}.serve(c)
}
