package servicetopic

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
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
	// hasUnknown means that a member shows neither, as during a rebalance.
	hasUnknown bool
	// hiddenGroups are the groups of workers that the login may not describe.
	hiddenGroups []string
}

func (m *members) isIncomplete() bool { return m.hasUnknown || len(m.hiddenGroups) > 0 }

// hasOthers reports whether there may be workers besides those of configs.
func (m *members) hasOthers() bool { return len(m.addresses) > 0 || m.isIncomplete() }

// mayInclude reports whether the worker ID in a status may be that of one of those others.
func (m *members) mayInclude(worker string) bool {
	// The ID is the advertised address, except in a dedicated MirrorMaker, where it is like "east->west".
	return m.isIncomplete() || !isAddress(worker) || slices.Contains(m.addresses, worker)
}

func isAddress(text string) bool {
	_, port, _ := net.SplitHostPort(text)
	_, err := strconv.ParseUint(port, 10, 16)
	return err == nil
}

// add takes the metadata with which a worker has joined its group.
func (m *members) add(metadata []byte) {
	var claim struct{ Topics map[string]string }
	if json.Unmarshal(metadata, &claim) == nil && claim.Topics["config"] != "" {
		m.configs[claim.Topics["config"]] = true
		return
	}
	// In each version of Kafka's protocol, the URL follows the version number.
	r := kbin.Reader{Src: metadata}
	r.Int16()
	advertised, err := url.Parse(r.String())
	if err != nil || !r.Ok() {
		m.hasUnknown = true
		return
	}
	m.addresses = append(m.addresses, advertised.Host)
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
			found.add(m.ProtocolMetadata)
		}
	}
	slices.Sort(found.hiddenGroups)
	return found, nil
}
