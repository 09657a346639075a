package broker

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// maxAssignments is the maximum number of replicas in one AssignReplicasToDirs request, as in
	// Kafka.
	maxAssignments = 2250

	// assignTimeout is the timeout of one request. maxAssignPause is the maximum backoff after a
	// failed request.
	assignTimeout  = 30 * time.Second
	maxAssignPause = 10 * time.Second
)

// assigner tells the controller which log directory each of this node's replicas is in (AssignReplicasToDirs, KIP-858).
// When a disk fails, the broker's heartbeat names only the directory's ID. If the metadata placed orders-0 on the other
// disk, the controller would leave the dead replica as that partition's leader.
//
// The assigner compares each replica with the metadata whenever the partition changes, and sends the differences in
// batches. It runs a goroutine only while assignments are pending.
type assigner struct {
	b *Broker

	mu      sync.Mutex
	want    map[model.TopicIDPartition]model.UUID // assignments that the controller has not acknowledged yet
	running bool
}

// check compares a partition's actual log directory with the directory in the metadata, and queues an assignment if
// they differ. The caller holds Broker.applying.
func (a *assigner) check(p *Partition, part *image.Partition) {
	log := p.Log()
	if log == nil || log.LogDir() == nil || !a.b.reportsDirs() {
		return
	}
	want := log.LogDir().ID()
	// A replica that has lost records reports its directory as lost. The controller then removes it from the ISR and
	// does not elect it until it has been repaired (package repair).
	if replica.Ineligible(asReplica{p}, part) {
		want = model.DirLost
	}
	if id, _ := a.b.assigned(part); id != want {
		a.enqueue(p, want)
		return
	}
	// The metadata is right, so an assignment that is still queued is obsolete.
	a.mu.Lock()
	delete(a.want, p.id())
	a.mu.Unlock()
}

// enqueue queues the assignment of a partition to a log directory for the controller.
func (a *assigner) enqueue(p *Partition, logDir model.UUID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.want[p.id()] = logDir
	if !a.running && a.b.ctx.Err() == nil {
		a.running = true
		a.b.tasks.Go(a.run)
	}
}

// forget drops the pending assignment of a partition that is no longer hosted here.
func (a *assigner) forget(p *Partition) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.want, p.id())
}

// run sends assignments until none are pending.
func (a *assigner) run() {
	backoff := retry.Backoff{First: 10 * time.Millisecond, Max: maxAssignPause}
	for {
		batch := a.take()
		if batch == nil {
			return
		}
		complete, err := a.send(batch)
		if err != nil {
			a.b.cfg.Log.Debug("failed to report log directory assignments to the controller; retrying",
				"replicas", len(batch), "error", err)
		}
		if complete {
			backoff.Reset()
			continue
		}
		// Wait fails only at shutdown, which the next take notices.
		_ = backoff.Wait(a.b.ctx)
	}
}

// take returns a copy of as many pending assignments as fit in one request. If it returns nil, the
// goroutine must exit.
func (a *assigner) take() map[model.TopicIDPartition]model.UUID {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.want) == 0 || a.b.ctx.Err() != nil {
		a.running = false
		return nil
	}
	batch := make(map[model.TopicIDPartition]model.UUID, min(len(a.want), maxAssignments))
	for tp, logDir := range a.want {
		if len(batch) == maxAssignments {
			break
		}
		batch[tp] = logDir
	}
	return batch
}

// send sends one request. complete is false if some assignments must be retried.
func (a *assigner) send(batch map[model.TopicIDPartition]model.UUID) (complete bool, err error) {
	ctx, cancel := context.WithTimeout(a.b.ctx, assignTimeout)
	defer cancel()
	r, err := a.b.cfg.Controller.Do(ctx, a.request(batch))
	if err != nil {
		return false, err
	}
	resp := r.(*kmsg.AssignReplicasToDirsResponse)
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return false, err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	complete = true
	for _, d := range resp.Directories {
		for _, t := range d.Topics {
			for _, p := range t.Partitions {
				tp := model.TopicIDPartition{ID: t.TopicID, Partition: p.Partition}
				switch code := kerr.ErrorForCode(p.ErrorCode); code {
				case nil, kerr.UnknownTopicID, kerr.UnknownTopicOrPartition, kerr.NotLeaderForPartition,
					kerr.InvalidRequest:
					// The assignment was accepted, or it is obsolete and a metadata update will follow. Keep the entry
					// if another directory was queued while the request was in flight.
					if a.want[tp] == model.UUID(d.ID) {
						delete(a.want, tp)
					}
				default:
					complete = false
					err = code
				}
			}
		}
	}
	return complete, err
}

// request groups the assignments by log directory and then by topic, as the protocol nests them.
func (a *assigner) request(batch map[model.TopicIDPartition]model.UUID) *kmsg.AssignReplicasToDirsRequest {
	type place struct{ logDir, topic model.UUID }
	parts := make(map[place][]int32)
	for tp, logDir := range batch {
		at := place{logDir, tp.ID}
		parts[at] = append(parts[at], tp.Partition)
	}
	req := kmsg.NewPtrAssignReplicasToDirsRequest()
	req.BrokerID = int32(a.b.cfg.NodeID)
	req.BrokerEpoch = int64(a.b.Epoch())
	byLogDir := make(map[model.UUID]int)
	for at, list := range parts {
		i, ok := byLogDir[at.logDir]
		if !ok {
			i = len(req.Directories)
			byLogDir[at.logDir] = i
			req.Directories = append(req.Directories, kmsg.AssignReplicasToDirsRequestDirectory{ID: at.logDir})
		}
		t := kmsg.AssignReplicasToDirsRequestDirectoryTopic{TopicID: at.topic}
		for _, p := range list {
			t.Partitions = append(t.Partitions, kmsg.AssignReplicasToDirsRequestDirectoryTopicPartition{Partition: p})
		}
		req.Directories[i].Topics = append(req.Directories[i].Topics, t)
	}
	return req
}

// reportsDirs reports whether the cluster's metadata.version supports log directory assignments
// (KIP-858).
func (b *Broker) reportsDirs() bool {
	return b.Image().Feature(feature.MetadataVersion) >= feature.MetadataDirs
}
