package node

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/metadata/history"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
)

// endRehearsalTimeout is how long a request to end a rehearsal waits for the controller.
const endRehearsalTimeout = 8 * time.Second

// serveRehearsal adds the operations with which clients learn of a rehearsal, and end it.
func (n *Node) serveRehearsal() {
	operation.Handle(&n.operations, backupop.DescribeRehearsal, operation.CheckedByHandler, n.describeRehearsal)
	operation.Handle(&n.operations, backupop.EndRehearsal, acl.Alter, n.endRehearsal)
}

func (n *Node) isRehearsal() bool { return history.IsRehearsal(n.Image()) }

func (n *Node) describeRehearsal(context.Context, operation.Caller, struct{}) (bool, error) {
	return n.isRehearsal(), nil
}

func (n *Node) endRehearsal(ctx context.Context, _ operation.Caller, _ struct{}) (ended bool, _ error) {
	if !n.isRehearsal() {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, endRehearsalTimeout)
	defer cancel()
	if err := n.tellController(ctx, ottlatag.EndRehearsal, nil); err != nil {
		return false, err
	}
	n.log(nodeLogger).Info("the rehearsal has ended; connectors and backups start")
	return true, nil
}

// tellController sends one of Ottla's own requests to the controller, in a tagged field, and waits until the broker's
// metadata shows its outcome. A controller skips a tag that it does not know.
func (n *Node) tellController(ctx context.Context, tag uint32, value []byte) error {
	req := kmsg.NewPtrAssignReplicasToDirsRequest()
	req.BrokerID = int32(n.broker.NodeID())
	req.BrokerEpoch = int64(n.broker.Epoch())
	req.UnknownTags.Set(tag, value)
	reply, err := n.link.Do(ctx, req)
	if err != nil {
		return err
	}
	if err := kerr.ErrorForCode(reply.(*kmsg.AssignReplicasToDirsResponse).ErrorCode); err != nil {
		return err
	}
	return n.link.WaitCaughtUp(ctx)
}
