package servecmd

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/retry"
)

// This file asks the running nodes which CAs they have loaded, so that --replace-ca takes no stage before they have the
// previous one. It uses the clients' port, because a firewall may keep the operator from the nodes' own ports.

// reloadWait is how long a stage waits for a node to load a file that the operator has just copied.
const reloadWait = 4 * time.Second

func hasAny(fingerprints []string, cas []*x509.Certificate) bool {
	return slices.ContainsFunc(cas, func(ca *x509.Certificate) bool {
		return slices.Contains(fingerprints, cert.Fingerprint(ca))
	})
}

// nodesWhere returns the nodes that have a matching listener or service, as in "node 2 (listener CLIENT)".
func nodesWhere(cluster *admin.Cluster, matches func(condition.Trust) bool) (nodes []string) {
	for _, n := range cluster.Nodes {
		if n.Report == nil {
			continue
		}
		var users []string
		for _, t := range n.Report.Trust {
			if matches(t) {
				users = append(users, t.Of)
			}
		}
		if len(users) > 0 {
			nodes = append(nodes, fmt.Sprintf("node %d (%s)", n.ID, strings.Join(users, ", ")))
		}
	}
	return nodes
}

// obstacles returns why the nodes are not ready for the stage. A listener or service that has nothing of the old CA is
// none: the operator has given it other certificates.
func (s *caStage) obstacles(cluster *admin.Cluster) (all []string) {
	for _, n := range s.plan.Nodes {
		switch state := cluster.Node(int32(n.ID)); {
		case state.Report == nil:
			all = append(all, fmt.Sprintf("node %d does not respond at %s; start it", n.ID, n.address(clientPort)))
		case len(state.Report.Trust) == 0:
			all = append(all, fmt.Sprintf("node %d does not report its CAs; upgrade it", n.ID))
		}
	}
	old := s.next.oldCAs()
	lacksNew := func(t condition.Trust) bool { return hasAny(t.Trusted, old) && !hasAny(t.Trusted, s.next.newCAs()) }
	for _, node := range nodesWhere(cluster, lacksNew) {
		all = append(all, node+" does not trust the new CA; copy its "+caFile+". "+restartForServices)
	}
	if s.next.Stage == stageDrop {
		for _, node := range nodesWhere(cluster, func(t condition.Trust) bool { return hasAny(t.Presented, old) }) {
			all = append(all, node+" has a certificate of the old CA; copy its "+keystoreFile)
		}
	}
	return all
}

const restartForServices = "If a service's own file contains the CA, copy that file too, and restart the node"

func (s *caStage) awaitNodes(ctx context.Context) error {
	if s.offline {
		return nil
	}
	var obstacles []string
	err := s.cluster().WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		for attempt := range retry.Every(200 * time.Millisecond).Within(reloadWait).Loop(ctx) {
			cluster, err := a.DescribeNodes(ctx)
			if err != nil {
				return err
			}
			obstacles = s.obstacles(cluster)
			if len(obstacles) == 0 || attempt.IsLast() {
				return nil
			}
		}
		return ctx.Err()
	})
	const skip = "If the hosts have the files of the previous stage, --offline skips this check"
	switch {
	case err != nil:
		return fmt.Errorf("nothing is changed, because the nodes cannot be checked: %w\n%s", err, skip)
	case len(obstacles) > 0:
		return fmt.Errorf("nothing is changed, because the nodes are not ready for this stage:\n  %s\n%s",
			strings.Join(obstacles, "\n  "), skip)
	}
	return nil
}

// denyOldCA returns the nodes that still have the old CA in a truststore.
func (s *caStage) denyOldCA(ctx context.Context, denials []string) (left []string, err error) {
	if s.offline {
		return nil, nil
	}
	err = s.cluster().WithHealth(ctx, func(ctx context.Context, a *admin.Client, cluster *admin.Cluster) error {
		left = nodesWhere(cluster, func(t condition.Trust) bool { return hasAny(t.Trusted, s.next.oldCAs()) })
		step, cancel := a.Step(ctx)
		defer cancel()
		if err := appendDenials(step, a, denials); err != nil {
			return err
		}
		return awaitDenials(step, a, cluster, denials)
	})
	return left, err
}
