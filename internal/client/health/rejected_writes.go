package health

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/activity"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

const (
	// recentRejection is short, so that the warning ends soon after the producer has been corrected.
	recentRejection = time.Minute
	namedRejections = 3
)

var rejectedWritesCheck = admin.Check{Subject: "rejected writes", Right: describeCluster}

// checkRejectedWrites reports the producers whose records have just been lost or rejected for good. That is a fault of
// an application, so it is not a condition of a node, which would raise the cluster's alerts.
func checkRejectedWrites(ctx context.Context, c *admin.Client, s *admin.Cluster) ([]finding.Finding, error) {
	// Apache Kafka counts no clients, and other checks report a missing right or a silent broker.
	if !slices.ContainsFunc(s.Nodes, func(n admin.NodeState) bool { return n.Report != nil }) {
		return nil, nil
	}
	clients, err := c.InspectClients(ctx)
	if err != nil {
		return nil, err
	}
	return rejectedWrites(clients.Rejections), nil
}

func rejectedWrites(all []activity.Rejection) (found []finding.Finding) {
	// Producers retry most of these, and other checks report the causes that last. An invalid epoch fences a producer
	// that another has replaced, as after each change of a Connect leader or rebalance of a stream application.
	expected := []string{
		activity.Throttled, kerr.NotEnoughReplicas.Message, kerr.KafkaStorageError.Message,
		kerr.UnknownTopicOrPartition.Message, kerr.UnknownTopicID.Message, kerr.OutOfOrderSequenceNumber.Message,
		kerr.InvalidProducerEpoch.Message,
	}
	for _, r := range all {
		if r.API != activity.Produce || r.Topic == "" || r.AgoMs > recentRejection.Milliseconds() ||
			!r.Dropped && slices.Contains(expected, r.Reason) {
			continue
		}
		if len(found) == namedRejections {
			found[len(found)-1].Fix += ", of which there are more"
			break
		}
		fate := "rejected"
		remedy := "correct the producer, or the topic's settings or ACLs"
		if r.Dropped {
			fate = "dropped (acks=0)"
			remedy = "set acks=all in the producer, which then retries or reports the error"
		}
		found = append(found, finding.Finding{
			Level: finding.Warn,
			What: fmt.Sprintf("%s of client %q (%s at %s) to topic %q %s, the last within a minute: %s: %s",
				human.Count(r.Count, "write", "writes"), r.ID, r.User, r.Address, r.Topic, fate, r.Reason, r.Message),
			Fix: fmt.Sprintf("%s; %s lists the rejections", remedy, finding.Ottla("top --clients")),
		})
	}
	return found
}
