package servicetopic

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
)

// members is what the groups of a cluster show about the Connect workers that are alive.
type members struct {
	// configs has the config topics of Ottla's workers.
	configs map[string]bool
	// addresses has the host and port that each of Kafka's workers advertises. These do not announce their topics.
	addresses []string
	// assigned has the connectors that are assigned to those, if only with a task.
	assigned []string
	// hasUnknown means that a member does not show these, as during a rebalance.
	hasUnknown bool
	// hiddenGroups are the groups of workers that the login may not describe.
	hiddenGroups []string
}

func (m *members) isIncomplete() bool { return m.hasUnknown || len(m.hiddenGroups) > 0 }

// hasOthers reports whether there may be workers besides those of configs.
func (m *members) hasOthers() bool { return len(m.addresses) > 0 || m.isIncomplete() }

// mayRun reports whether those others may run a task of a connector. The statuses alone do not show that, because a
// killed worker leaves its own.
func (m *members) mayRun(c *connector) bool {
	return slices.ContainsFunc(c.workers, func(worker string) bool {
		// A worker's ID is its advertised address, except in a dedicated MirrorMaker, where it is like "east->west".
		// Only the assignment shows that one, and the worker that is about to take over a killed one's task.
		return m.isIncomplete() || slices.Contains(m.addresses, worker) || slices.Contains(m.assigned, c.name)
	})
}

// add takes the metadata with which a worker has joined its group, and the assignment that it got.
func (m *members) add(metadata, assignment []byte) {
	var claim struct{ Topics map[string]string }
	if json.Unmarshal(metadata, &claim) == nil && claim.Topics["config"] != "" {
		m.configs[claim.Topics["config"]] = true
		return
	}
	r := kbin.Reader{Src: metadata}
	version := r.Int16()
	advertised, err := url.Parse(r.String())
	r.Int64() // the offset in the config topic
	if version >= incrementalVersion {
		m.addAssigned(r.NullableBytes())
	}
	m.addAssigned(assignment)
	if err != nil || !r.Ok() {
		m.hasUnknown = true
		return
	}
	m.addresses = append(m.addresses, advertised.Host)
}

// incrementalVersion is the first version of Kafka's protocol for workers in which an assignment has only the changes.
// The metadata then ends with what the worker had before, in the form of an assignment.
const incrementalVersion = 1

// addAssigned reads the fields that an assignment has in each version of that protocol.
func (m *members) addAssigned(assignment []byte) {
	if len(assignment) == 0 {
		return
	}
	r := kbin.Reader{Src: assignment}
	r.Int16()      // the version
	r.Int16()      // the error
	_ = r.String() // the leader
	_ = r.String() // its URL
	r.Int64()      // the offset in the config topic
	for range r.ArrayLen() {
		m.assigned = append(m.assigned, r.String())
		for range r.ArrayLen() {
			r.Int32() // a task
		}
	}
	m.hasUnknown = m.hasUnknown || !r.Ok()
}

func findMembers(ctx context.Context, cl *kgo.Client) (*members, error) {
	listed, err := admin.New(cl, admin.Options{}).ListGroups(ctx)
	req := kmsg.NewPtrDescribeGroupsRequest()
	for _, g := range listed {
		if g.Protocol == "connect" && !strings.EqualFold(g.State, "Empty") {
			req.Groups = append(req.Groups, g.Group)
		}
	}
	found := &members{configs: map[string]bool{}}
	if err != nil || len(req.Groups) == 0 {
		return found, err
	}
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return nil, err
	}
	for _, g := range resp.Groups {
		switch g.ErrorCode {
		case 0, kerr.GroupIDNotFound.Code:
		case kerr.GroupAuthorizationFailed.Code: // the right to describe the cluster has listed it
			found.hiddenGroups = append(found.hiddenGroups, g.Group)
		default:
			return nil, fmt.Errorf("group %s: %w", g.Group, kerr.ErrorForCode(g.ErrorCode))
		}
		for _, m := range g.Members {
			found.add(m.ProtocolMetadata, m.MemberAssignment)
		}
	}
	slices.Sort(found.hiddenGroups)
	return found, nil
}
