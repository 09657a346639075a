package runtime

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
)

// Kafka's authorization errors do not name the missing ACL, and an application needs many: it reads, writes, creates
// and purges topics, and uses a group and transactional IDs. These helpers add the remedy to such an error. For a
// topic, the operation depends on the request, so each call site passes it to needs. For other resources the error code
// is enough, so App.Run calls explainDenial once.

// readOrWrite is the advice for a denied Metadata request. Describe alone would only lead to the next error, and both
// operations include it.
const readOrWrite = "Read (for an input) or Write (for an output)"

// needs adds the ACL operation that a request needs to an error that denies access to a topic.
func needs(operation string, err error) error {
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		return fmt.Errorf("%w; allow the operation %s on the topic", err, operation)
	}
	return err
}

// explainDenial adds the missing ACL to an error that denies access to a resource other than a topic.
func explainDenial(id string, err error) error {
	switch {
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		return fmt.Errorf("%w; allow the operation Read on the group %q", err, id)
	case errors.Is(err, kerr.TransactionalIDAuthorizationFailed):
		// Each worker has its own generated transactional ID, so only a prefixed ACL is practical.
		return fmt.Errorf("%w; allow the operation Write on the transactional IDs with the prefix %q", err, id+"-")
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		// InitProducerId without a transactional ID fails in this way, and either ACL permits it.
		return fmt.Errorf("%w; allow the operation Write on the output topics, or IdempotentWrite on the cluster", err)
	}
	return err
}
