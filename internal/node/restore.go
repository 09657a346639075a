package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/tier/point"
	"ottla.dev/ottla/internal/tier/restore"
)

// importTimeout is how long imported batches wait for replication.
const importTimeout = 10 * time.Second

// checkRestore fails the startup if `ottla restore` has not finished with the directories.
func (n *Node) checkRestore(context.Context) error {
	return restore.CheckComplete(n.cfg.FS, n.cfg.Settings)
}

// serveImports lets a topic be restored into the running cluster. The broker needs no store for that.
func (n *Node) serveImports() {
	operation.Handle(&n.operations, restore.ImportOperation, acl.Alter, n.importBatches)
	operation.Handle(&n.operations, restore.PositionOperation, acl.Alter, n.importPosition)
}

// importBatches handles restore.ImportOperation. The batches bypass the topic's limits on sizes and
// timestamps, which is why the operation needs a right on the cluster as well.
func (n *Node) importBatches(ctx context.Context, caller operation.Caller, req restore.Import) (struct{}, error) {
	var done struct{}
	partition, err := n.importTarget(caller, req)
	if err != nil {
		return done, err
	}
	batches, err := n.splitImported(req.Batches)
	if err != nil {
		return done, operation.Errorf(kerr.InvalidRecord, "%v", err)
	}
	ctx, cancel := context.WithTimeout(ctx, importTimeout)
	defer cancel()
	return done, importError(partition.Import(ctx, batches, req.Retry))
}

// importPosition handles restore.PositionOperation.
func (n *Node) importPosition(
	_ context.Context, caller operation.Caller, req restore.Import,
) (restore.Position, error) {
	partition, err := n.importTarget(caller, req)
	if err != nil {
		return restore.Position{}, err
	}
	end, last, err := partition.ImportEnd()
	position := restore.Position{End: end, MaxRequestBytes: int(n.cfg.Settings.Int(config.SocketRequestMaxBytes))}
	if last != nil && last.Count() > 0 {
		position.LastCRC = new(last.CRC())
	}
	return position, importError(err)
}

// importTarget returns the partition of a request, if the caller may restore into it.
func (n *Node) importTarget(caller operation.Caller, req restore.Import) (*broker.Partition, error) {
	if !caller.May(acl.Write, acl.Topic, req.Topic) {
		return nil, operation.Errorf(kerr.TopicAuthorizationFailed, "restoring requires the right Write on the topic")
	}
	if model.InternalTopic(req.Topic) {
		return nil, operation.Errorf(kerr.InvalidTopicException, "cannot restore into the internal topic %s", req.Topic)
	}
	topic := n.broker.Topic(req.Topic)
	if topic == nil || topic.ID.String() != req.TopicID || topic.Partition(req.Partition) == nil {
		return nil, importError(broker.ErrNotLeader)
	}
	return topic.Partition(req.Partition), nil
}

// importError gives a passing error a code that makes the client retry.
func importError(err error) error {
	for _, passing := range []error{
		broker.ErrNotLeader, broker.ErrNotEnoughReplicas, broker.ErrTooFewAfterAppend, broker.ErrTimeout,
		storage.ErrFenced,
	} {
		if errors.Is(err, passing) {
			return operation.Errorf(kerr.NotLeaderForPartition, "%v", err)
		}
	}
	if errors.Is(err, broker.ErrReadOnly) {
		return operation.Errorf(kerr.PolicyViolation, "%v", err)
	}
	return err
}

// splitImported returns the batches in data. They must be consecutive, well-formed and without a producer.
func (n *Node) splitImported(data []byte) (batches []batch.Batch, _ error) {
	for b, err := range point.Split(data) {
		if err != nil {
			return nil, err
		}
		if b.Control() || b.Transactional() || b.Producer().ID >= 0 {
			return nil, fmt.Errorf("the batch at offset %d has a producer", b.BaseOffset())
		}
		if len(batches) > 0 && !storage.Continues(batches[len(batches)-1].NextOffset(), b) {
			return nil, fmt.Errorf("the batch at offset %d does not follow the previous one", b.BaseOffset())
		}
		next := b.BaseOffset()
		for r, err := range n.codecs.Skim(b) {
			if err != nil {
				return nil, err
			}
			if r.Offset < next || r.Offset > b.LastOffset() {
				return nil, fmt.Errorf("the batch at offset %d has a record at offset %d", b.BaseOffset(), r.Offset)
			}
			next = r.Offset + 1
		}
		batches = append(batches, b)
	}
	return batches, nil
}
