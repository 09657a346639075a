package servicetopic

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
)

// Sources has the names of source connectors that may have written records whose offsets they have not stored yet.
type Sources struct {
	// Pausing are those of Ottla's workers, which stop their tasks when their config topic becomes read-only.
	Pausing []string
	// Others are those of Kafka's workers, or of a group that is rebalancing.
	Others []string
}

// Waiting returns what a switch-over waits for.
func (s Sources) Waiting() (waiting []string) {
	if len(s.Pausing) > 0 {
		waiting = append(waiting, "these source connectors run at the source until they are stopped or their topics are "+
			"read-only: "+strings.Join(s.Pausing, ", "))
	}
	if len(s.Others) > 0 {
		waiting = append(waiting, "these source connectors run at the source, and would repeat records; "+
			"stop them or their workers: "+strings.Join(s.Others, ", "))
	}
	return waiting
}

// RunningSources returns the source connectors that some groups of workers are running.
func RunningSources(ctx context.Context, cl *kgo.Client, all []Workers) (running Sources, _ error) {
	if len(all) == 0 {
		return running, nil
	}
	announced, err := announcedConfigs(ctx, cl)
	if err != nil {
		return running, fmt.Errorf("cannot find the source's Connect workers: %w", err)
	}
	for _, w := range all {
		areOttla := slices.ContainsFunc(w.Configs, func(topic string) bool { return announced[topic] })
		if !areOttla && !announced[""] {
			continue
		}
		connectors, err := w.readConnectors(ctx, cl)
		if err != nil {
			return running, fmt.Errorf("cannot find the source's connectors, so stop their workers: %w", err)
		}
		for name, c := range connectors {
			switch {
			case c.isSink(): // its group shows whether it runs
			case areOttla && !c.isStopped:
				running.Pausing = append(running.Pausing, name)
			case !areOttla && c.hasTasks:
				running.Others = append(running.Others, name)
			}
		}
	}
	slices.Sort(running.Pausing)
	slices.Sort(running.Others)
	return running, nil
}

// announcedConfigs returns the config topics of the workers that are members of a group. It has "" for those that do not
// announce theirs.
func announcedConfigs(ctx context.Context, cl *kgo.Client) (map[string]bool, error) {
	listed, err := admin.New(cl, admin.Options{}).ListGroups(ctx)
	req := kmsg.NewPtrDescribeGroupsRequest()
	for _, g := range listed {
		if g.Protocol == "connect" && !strings.EqualFold(g.State, "Empty") {
			req.Groups = append(req.Groups, g.Group)
		}
	}
	announced := map[string]bool{}
	if err != nil || len(req.Groups) == 0 {
		return announced, err
	}
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return nil, err
	}
	for _, g := range resp.Groups {
		switch g.ErrorCode {
		case 0, kerr.GroupIDNotFound.Code:
		case kerr.GroupAuthorizationFailed.Code: // the right to describe the cluster has listed it
			announced[""] = true
		default:
			return nil, fmt.Errorf("group %s: %w", g.Group, kerr.ErrorForCode(g.ErrorCode))
		}
		for _, m := range g.Members {
			var claim struct{ Topics map[string]string }
			_ = json.Unmarshal(m.ProtocolMetadata, &claim) // that of Kafka's workers is not JSON
			announced[claim.Topics["config"]] = true
		}
	}
	return announced, nil
}
