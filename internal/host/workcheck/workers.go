package workcheck

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/worker/group"
)

const (
	connectProtocolType = "connect"
	stableGroup         = "Stable"
)

// workers is a group of Connect workers, as its coordinator describes it.
type workers struct {
	group       string
	members     int
	rebalancing bool

	// The rest is empty during a rebalance, and for Kafka Connect's workers, whose metadata is not JSON.
	configTopic, statusTopic string
	plan                     group.Plan
	// statusErrors has, by member ID, why a worker cannot publish statuses.
	statusErrors map[string]string
}

func workersOf(g kmsg.DescribeGroupsResponseGroup) workers {
	w := workers{group: g.Group, members: len(g.Members)}
	if w.members == 0 {
		return w
	}
	w.rebalancing = g.State != stableGroup

	// All members have the same topics, and receive the same plan.
	var claim group.Claim
	var plan group.Plan
	first := g.Members[0]
	if json.Unmarshal(first.ProtocolMetadata, &claim) == nil && json.Unmarshal(first.MemberAssignment, &plan) == nil {
		w.configTopic = claim.Topics["config"]
		w.statusTopic = claim.Topics["status"]
		w.plan = plan
		w.statusErrors = statusErrorsOf(g.Members)
	}
	return w
}

func statusErrorsOf(members []kmsg.DescribeGroupsResponseGroupMember) map[string]string {
	causes := map[string]string{}
	for _, m := range members {
		var claim group.Claim
		if json.Unmarshal(m.ProtocolMetadata, &claim) == nil {
			causes[m.MemberID] = claim.StatusError
		}
	}
	return causes
}

// describeWorkers returns those of the groups that it could describe, also with an error.
func describeWorkers(ctx context.Context, client *kgo.Client, groups ...string) (described []workers, _ error) {
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups = groups
	resp, err := req.RequestWith(ctx, client)
	if resp != nil {
		for _, g := range resp.Groups {
			switch failure := kerr.ErrorForCode(g.ErrorCode); {
			case failure == nil:
				described = append(described, workersOf(g))
			case !errors.Is(failure, kerr.GroupIDNotFound):
				err = cmp.Or(err, failure)
			}
		}
	}
	if err != nil {
		return described, fmt.Errorf("cannot describe the groups of the Connect workers: %w", err)
	}
	return described, nil
}

// listWorkers returns the stable groups of workers. With an error, it has those of the brokers that responded.
func listWorkers(ctx context.Context, client *kgo.Client) ([]workers, error) {
	listed, listErr := admin.New(client, admin.Options{}).GroupsByName(ctx, stableGroup)
	if listErr != nil {
		listErr = fmt.Errorf("cannot list the groups: %w", listErr)
	}
	var groups []string
	for _, g := range listed.Sorted() {
		if g.ProtocolType == connectProtocolType {
			groups = append(groups, g.Group)
		}
	}
	if len(groups) == 0 {
		return nil, listErr
	}
	described, err := describeWorkers(ctx, client, groups...)
	return described, cmp.Or(listErr, err)
}

// checkSeesAllGroups fails if the principal may not describe the cluster. ListGroups then omits groups without an
// error, so it does not show that a group is missing.
func checkSeesAllGroups(ctx context.Context, client *kgo.Client) error {
	req := kmsg.NewPtrDescribeClusterRequest()
	req.IncludeClusterAuthorizedOperations = true
	resp, err := req.RequestWith(ctx, client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err == nil && resp.ClusterAuthorizedOperations&(1<<kmsg.ACLOperationDescribe) == 0 {
		err = kerr.ClusterAuthorizationFailed
	}
	if err != nil {
		return fmt.Errorf("cannot list the groups: %w", err)
	}
	return nil
}
