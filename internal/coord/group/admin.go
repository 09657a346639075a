package group

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
)

// groupOperations is the bit set of operations authorized on a group when there is no authorizer:
// Read, Delete, Describe, DescribeConfigs and AlterConfigs.
const groupOperations = 1<<3 | 1<<6 | 1<<8 | 1<<10 | 1<<11

// describe handles DescribeGroups for one group.
func (m *Machine) describe(env coord.Env, req *kmsg.DescribeGroupsRequest) coord.Result {
	id := req.Groups[0]
	out := kmsg.NewDescribeGroupsResponseGroup()
	out.Group = id
	out.AuthorizedOperations = math.MinInt32
	g := m.get(id)
	if g == nil || g.consumer != nil || g.other != nil {
		out.State = "Dead"
		if req.Version >= 6 {
			why := fmt.Sprintf("Group %s not found.", id)
			if g != nil {
				why = fmt.Sprintf("Group %s is not a classic group.", id)
			}
			out.ErrorCode = kerr.GroupIDNotFound.Code
			out.ErrorMessage = &why
		}
	} else {
		describeClassic(&g.classic, &out)
		g.classic.addAwaited(&req.UnknownTags, &out.UnknownTags, env.Now)
	}
	if req.IncludeAuthorizedOperations && out.ErrorCode == 0 {
		out.AuthorizedOperations = groupOperations
	}
	r := kmsg.NewPtrDescribeGroupsResponse()
	r.Groups = append(r.Groups, out)
	return coord.Result{About: id, Response: r}
}

func describeClassic(c *classic, out *kmsg.DescribeGroupsResponseGroup) {
	out.State = c.state.String()
	out.ProtocolType = c.protocolType
	if c.state == stable {
		out.Protocol = c.protocol
	}
	for _, m := range c.ordered() {
		dm := kmsg.NewDescribeGroupsResponseGroupMember()
		dm.MemberID = m.id
		dm.InstanceID = m.instance
		dm.ClientID = m.clientID
		dm.ClientHost = m.clientHost
		dm.ProtocolMetadata = []byte{}
		dm.MemberAssignment = []byte{}
		if c.state == stable { // no protocol is selected during a rebalance
			dm.ProtocolMetadata = m.metadata(c.protocol)
		}
		if m.assignment != nil {
			dm.MemberAssignment = m.assignment
		}
		out.Members = append(out.Members, dm)
	}
}

// list handles ListGroups for the groups of this partition.
func (m *Machine) list(req *kmsg.ListGroupsRequest) coord.Result {
	r := kmsg.NewPtrListGroupsResponse()
	for _, id := range slices.Sorted(maps.Keys(m.groups)) {
		g := m.groups[id]
		state := g.state() // scans all members of a consumer group
		if !matches(req.StatesFilter, state) || !matches(req.TypesFilter, g.kind()) {
			continue
		}
		lg := kmsg.NewListGroupsResponseGroup()
		lg.Group = id
		lg.ProtocolType = g.protocolType()
		lg.GroupState = state
		lg.GroupType = g.kind()
		r.Groups = append(r.Groups, lg)
	}
	return coord.Result{Response: r}
}

// matches reports whether filter contains word, ignoring case. An empty filter matches everything.
func matches(filter []string, word string) bool {
	return len(filter) == 0 || slices.ContainsFunc(filter, func(f string) bool { return strings.EqualFold(f, word) })
}

// delete handles DeleteGroups for one group.
func (m *Machine) delete(env coord.Env, t coord.Token, req *kmsg.DeleteGroupsRequest) coord.Result {
	id := req.Groups[0]
	g := m.get(id)
	op := m.begin(env, g)
	op.About = id
	op.Token = t
	var code int16
	switch {
	case g == nil:
		code = kerr.GroupIDNotFound.Code
	case g.hasMembers():
		code = kerr.NonEmptyGroup.Code
	case g.other != nil && !g.other.Delete((*Op)(op)):
		return op.Result
	default:
		for _, topic := range g.offsets.names() {
			op.dropOffsets(topic)
		}
		op.dropKept(id)
		op.tombstoneGroup()
	}
	op.Response = DeleteResponse(id, code)
	return op.Result
}

// sortedKeys returns a map's keys in ascending order.
func sortedKeys[K cmp.Ordered, V any](m map[K]V) []K { return slices.Sorted(maps.Keys(m)) }
