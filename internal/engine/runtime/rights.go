package runtime

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
)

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
		return fmt.Errorf("%w; allow the operation Write on the transactional IDs with the prefix %q", err, id+"-")
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		return fmt.Errorf("%w; allow the operation Write on the output topics, or IdempotentWrite on the cluster", err)
	}
	return err
}
