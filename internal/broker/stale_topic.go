package broker

import (
	"context"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/stale"
	"ottla.dev/ottla/internal/security/acl"
)

// When change capture suspends a database table, the table's topic just stops growing, and SQL queries would go on
// returning old rows. So the connector marks the topic as stale in the cluster's metadata, and SQL rejects such a topic
// (package stale). Both are ordinary clients. This file serves their requests: it checks the ACLs of each topic, and
// passes changes on to the controller.

// staleChangeTimeout is how long a change of marks waits for the controller.
const staleChangeTimeout = 3 * time.Second

// ServeStaleMarks adds the operations of package stale.
func (b *Broker) ServeStaleMarks(table *operation.Table) {
	operation.Handle(table, stale.ListOperation, operation.CheckedByHandler, b.listStaleMarks)
	operation.Handle(table, stale.ChangeOperation, operation.CheckedByHandler, b.changeStaleMarks)
}

func (b *Broker) listStaleMarks(_ context.Context, caller operation.Caller, r stale.ListRequest) (stale.Marks, error) {
	marks := stale.All(b.Image())
	maps.DeleteFunc(marks, func(topic string, mark stale.Mark) bool {
		return mark.Ended() && !r.Ended || !caller.MaySee(acl.Describe, acl.Topic, topic)
	})
	return marks, nil
}

func (b *Broker) changeStaleMarks(
	ctx context.Context, caller operation.Caller, changes stale.Marks,
) (none struct{}, _ error) {
	if len(changes) > stale.MaxChanges {
		return none, operation.Errorf(kerr.InvalidRequest, "a request can change up to %d marks", stale.MaxChanges)
	}
	for topic, mark := range changes {
		// Write is the right that the connector already has on its topics.
		if !caller.May(acl.Write, acl.Topic, topic) {
			return none, operation.Errorf(kerr.TopicAuthorizationFailed, "that needs Write on the topic %.250q", topic)
		}
		if len(mark.Stored()) > stale.MaxBytes {
			return none, operation.Errorf(kerr.InvalidRequest, "a mark can have up to %d bytes", stale.MaxBytes)
		}
	}
	// An empty request has passed no ACL check, so it must not reach the controller.
	if len(changes) == 0 {
		return none, nil
	}
	ctx, cancel := context.WithTimeout(ctx, staleChangeTimeout)
	defer cancel()
	return none, b.askController(ctx, ottlatag.StaleChange, changes, new(struct{}))
}
