package copier

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

const (
	// verifyTime is how long a request compares, and lookAheadTime how long it then searches for the records that have
	// replaced those which one side lacks.
	verifyTime    = 2 * time.Second
	lookAheadTime = 5 * time.Second
	maxUnreplaced = 100_000
	verifyBytes   = 4 << 20
)

// A verifier serves one VerifyRequest.
type verifier struct {
	*comparison

	local  *broker.Partition
	remote *remoteLog
}

// Verify compares a part of a partition that this broker leads with the source, within the offsets that both have.
func (c *Copier) Verify(ctx context.Context, req standbyop.VerifyRequest) (standbyop.Verification, error) {
	img := c.cfg.Broker.Image()
	standby, found := mirror.Find(img, req.Name)
	if !found {
		return standbyop.Verification{}, operation.Errorf(kerr.ResourceNotFound, "there is no standby %q", req.Name)
	}
	local, err := c.toVerify(req)
	if err != nil {
		return standbyop.Verification{}, err
	}
	src, err := c.connect(standby)
	if err != nil {
		return standbyop.Verification{}, err
	}
	defer src.client.Close()
	id := local.Topic.ID
	v := verifier{comparison: c.newComparison(local), local: local}
	v.remote = &remoteLog{
		source: src,
		codecs: c.cfg.Codecs,
		name:   local.Name(),
		route:  newRoute(id, mirror.OfTopic(img, id)),
	}
	v.unreplaced = map[digest]standbyop.Difference{}
	v.Next = max(req.From, local.StartOffset())
	v.To = local.High()
	if handover := mirror.OfPartition(img, local.ID()).Handover; handover != nil {
		v.To = min(v.To, handover.End)
	}
	if req.To != model.NoOffset {
		v.To = min(v.To, req.To)
	}
	epoch := local.Role().Epoch
	err = v.run(ctx)
	if _, leadErr := local.Lead(epoch); leadErr != nil { // the log may have been rewound
		return standbyop.Verification{}, notLeader(req)
	}
	return v.Verification, err
}

// toVerify returns the partition that a request names.
func (c *Copier) toVerify(req standbyop.VerifyRequest) (*broker.Partition, error) {
	img := c.cfg.Broker.Image()
	described, found := img.Topic(req.Topic)
	if !found {
		return nil, operation.Errorf(kerr.UnknownTopicOrPartition, "there is no topic %q", req.Topic)
	}
	state := mirror.OfTopic(img, described.ID)
	if state.Standby != req.Name || state.State != mirror.Mirroring && state.State != mirror.Promoted {
		return nil, operation.Errorf(kerr.InvalidRequest, "standby %q has not copied topic %q", req.Name, req.Topic)
	}
	topic := c.cfg.Broker.TopicByID(described.ID)
	if topic == nil {
		return nil, notLeader(req)
	}
	local := topic.Partition(req.Partition)
	if local == nil || !local.Role().Leading || !local.Settled() {
		return nil, notLeader(req)
	}
	return local, nil
}

func notLeader(req standbyop.VerifyRequest) error {
	return operation.Errorf(kerr.NotLeaderForPartition, "this broker does not lead %s-%d", req.Topic, req.Partition)
}

func (v *verifier) run(ctx context.Context) error {
	from := v.Next
	deadline := time.Now().Add(verifyTime)
	for v.Next < v.To && len(v.unreplaced) < maxUnreplaced {
		got, err := v.readRemote(ctx, v.Next)
		if err != nil {
			return err
		}
		v.To = min(v.To, got.end)
		v.Next = max(v.Next, min(got.next, v.To))
		if err := v.compareWithLog(ctx, v.local, got.batches, got.from, min(got.next, v.To)); err != nil {
			return err
		}
		for _, b := range got.batches {
			if b.BaseOffset() < v.To {
				v.Bytes += int64(len(b))
			}
		}
		if time.Now().After(deadline) {
			break
		}
	}
	return v.explainMissing(ctx, from)
}

func (v *verifier) readRemote(ctx context.Context, from model.Offset) (reading, error) {
	return v.remote.read(ctx, from, fetch.Options{Isolation: fetch.ReadUncommitted, MaxBytes: verifyBytes})
}

// explainMissing turns each record that one side lacks into a difference, if neither has a later one with its key. If
// the rest of the logs is too long to search, they all count as compacted.
func (v *verifier) explainMissing(ctx context.Context, from model.Offset) error {
	deadline := time.Now().Add(lookAheadTime)
	goesOn := func() bool { return len(v.unreplaced) > 0 && time.Now().Before(deadline) }
	for at := max(from, v.local.StartOffset()); at < v.local.Log().EndOffset() && goesOn(); {
		batches, next, err := readLocal(ctx, v.local, at, readBytes)
		if err == nil {
			err = v.replace(slices.DeleteFunc(batches, isCorrupt))
		}
		if err != nil {
			return err
		}
		at = next
	}
	for goesOn() {
		got, err := v.readRemote(ctx, from)
		if err == nil {
			err = v.replace(got.batches)
		}
		if err != nil {
			return err
		}
		if from = got.next; from >= got.end {
			v.reportUnreplaced()
		}
	}
	return nil
}

func (v *verifier) reportUnreplaced() {
	byOffset := func(a, b standbyop.Difference) int { return cmp.Compare(a.Offset, b.Offset) }
	for _, d := range slices.SortedFunc(maps.Values(v.unreplaced), byOffset) {
		v.Compacted--
		v.differ(d)
	}
	slices.SortFunc(v.Differences, byOffset)
	clear(v.unreplaced)
}
