package client

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
)

// Use describes what a Kafka client was doing. Resources that it did not use are empty.
type Use struct {
	Operation                     string // of an ACL on Topic or Group, such as Read
	Topic, Group, TransactionalID string
}

// Explain adds the remedy to an error about a missing ACL or coordinator, and returns any other
// error, or nil, unchanged.
func (u Use) Explain(err error) error {
	const (
		needs    = "%w (the principal needs %s on %s %s)"
		replicas = "%w (if this lasts, the brokers probably cannot create %s: check that their %s is not above the number of brokers)"
	)
	switch {
	// An idempotent producer that may write to no topic gets CLUSTER_AUTHORIZATION_FAILED.
	case u.Topic != "" &&
		(errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.ClusterAuthorizationFailed)):
		return fmt.Errorf(needs, err, u.Operation, "topic", u.Topic)
	case u.Group != "" && errors.Is(err, kerr.GroupAuthorizationFailed):
		return fmt.Errorf(needs, err, u.Operation, "group", u.Group)
	case u.TransactionalID != "" && errors.Is(err, kerr.TransactionalIDAuthorizationFailed):
		return fmt.Errorf(needs, err, "Write", "transactional ID", u.TransactionalID)
	case u.Group != "" && errors.Is(err, kerr.CoordinatorNotAvailable):
		return fmt.Errorf(replicas, err, "__consumer_offsets", "offsets.topic.replication.factor")
	case u.TransactionalID != "" && errors.Is(err, kerr.CoordinatorNotAvailable):
		return fmt.Errorf(replicas, err, "__transaction_state", "transaction.state.log.replication.factor")
	}
	return err
}
