package copier

import (
	"cmp"
	"context"
	"crypto/rand"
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
	// verifyTime is how long a request compares, and searchStepTime how long each then searches for the records that
	// have replaced those which one side lacks.
	verifyTime     = 2 * time.Second
	searchStepTime = 5 * time.Second
	// gatherTime is how long a verifier adds parts to one with a tombstone. Until it ends, no progress shows, and an
	// error loses all its work.
	gatherTime = time.Minute
	// resumeTime is how long an unfinished search waits for the next request.
	resumeTime  = time.Minute
	verifyBytes = 4 << 20
)

// A verifier compares a part of a range, which is what it gets through in verifyTime, and then explains what one side
// lacks of it. Examining a tombstone can take both whole logs, so once it has one, it adds further parts first.
type verifier struct {
	*comparison

	local  *broker.Partition
	epoch  model.Epoch
	from   model.Offset // as it was requested
	remote *remoteLog

	// gatherUntil is zero in a proof, which shows no progress and gains nothing from more reads.
	gatherUntil time.Time
	hasCompared bool // the current part
	isChecking  bool // the tombstones, after the last part
}

func (c *Copier) newVerifier(local *broker.Partition, remote *remoteLog, from, to model.Offset) *verifier {
	v := &verifier{comparison: c.newComparison(local), local: local, epoch: local.Role().Epoch, from: from}
	v.remote = remote
	v.Next = max(from, local.StartOffset())
	v.To = to
	source := []logReader{v.readDecided}
	standby := []logReader{v.readLocal, v.readDecided}
	v.inStandby.search = newSearch(c.cfg.Codecs, source...)
	v.inStandby.deletions = newDeletionCheck(c.cfg.Codecs, source, standby)
	v.inSource.search = newSearch(c.cfg.Codecs, standby...)
	v.inSource.deletions = newDeletionCheck(c.cfg.Codecs, standby, source)
	return v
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
	v := c.resume(req.Resume)
	if v == nil || v.local != local || v.epoch != local.Role().Epoch || v.from != req.From {
		v = c.newVerifier(local, nil, req.From, c.verifiedEnd(local, req.To))
		v.gatherUntil = time.Now().Add(gatherTime)
	}
	v.remote = &remoteLog{
		source: src,
		codecs: c.cfg.Codecs,
		name:   local.Name(),
		route:  newRoute(local.Topic.ID, mirror.OfTopic(img, local.Topic.ID)),
	}
	isDone, err := v.advance(ctx)
	if _, leadErr := local.Lead(v.epoch); leadErr != nil { // the log may have been rewound
		return standbyop.Verification{}, notLeader(req)
	}
	switch {
	case err != nil:
		return standbyop.Verification{}, err
	case isDone:
		return v.Verification, nil
	}
	undecided := standbyop.Verification{Next: req.From, To: v.To}
	undecided.Resume = c.suspend(v)
	return undecided, nil
}

// verifiedEnd returns the end of the copied offsets, or a lower one that was requested.
func (c *Copier) verifiedEnd(local *broker.Partition, requested model.Offset) model.Offset {
	end := local.High()
	if handover := mirror.OfPartition(c.cfg.Broker.Image(), local.ID()).Handover; handover != nil {
		end = min(end, handover.End)
	}
	if requested != model.NoOffset {
		end = min(end, requested)
	}
	return end
}

// suspend keeps a verifier for the next request, and returns the token for that.
func (c *Copier) suspend(v *verifier) string {
	token := rand.Text()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.suspended[token] = v
	time.AfterFunc(resumeTime, func() { c.resume(token) })
	return token
}

// resume takes the verifier that has a token. It returns nil if there is none, and the work must then be done again.
func (c *Copier) resume(token string) *verifier {
	c.mu.Lock()
	defer c.mu.Unlock()
	v := c.suspended[token]
	delete(c.suspended, token)
	return v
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

// advance works for a few seconds. The Verification is valid only when it is done.
func (v *verifier) advance(ctx context.Context) (isDone bool, _ error) {
	if !v.hasCompared {
		v.hasCompared = true
		if err := v.compareSome(ctx); err != nil {
			return false, err
		}
	}
	deadline := time.Now().Add(searchStepTime)
	if isDone, err := stepUntil(ctx, deadline, v.inStandby.search, v.inSource.search); !isDone {
		return false, err
	}
	if err := v.reportUnexplained(ctx); err != nil {
		return false, err
	}
	if v.wantsAnotherPart() {
		v.hasCompared = false
		return false, nil
	}
	v.isChecking = true
	if isDone, err := stepUntil(ctx, deadline, v.inStandby.deletions, v.inSource.deletions); !isDone {
		return false, err
	}
	v.reportMissedDeletions()
	slices.SortStableFunc(v.Differences, func(a, b standbyop.Difference) int { return cmp.Compare(a.Offset, b.Offset) })
	return true, nil
}

// A task is work that can pause between its steps.
type task interface {
	isDone() bool
	step(ctx context.Context) error
}

func stepUntil(ctx context.Context, deadline time.Time, tasks ...task) (isDone bool, _ error) {
	for _, t := range tasks {
		for !t.isDone() {
			if time.Now().After(deadline) {
				return false, nil
			}
			if err := t.step(ctx); err != nil {
				return false, err
			}
		}
	}
	return true, nil
}

// wantsAnotherPart reports whether it has tombstones that can wait for those of further offsets.
func (v *verifier) wantsAnotherPart() bool {
	hasTombstones := v.inStandby.deletions.tombstones.added+v.inSource.deletions.tombstones.added > 0
	hasTime := v.gatherUntil.IsZero() || time.Now().Before(v.gatherUntil)
	return hasTombstones && hasTime && !v.isChecking && v.canCompare()
}

func (v *verifier) canCompare() bool {
	for _, absent := range []absences{v.inStandby, v.inSource} {
		if absent.search.isFull() || absent.deletions.tombstones.isFull() {
			return false
		}
	}
	return v.Next < v.To
}

func (v *verifier) compareSome(ctx context.Context) error {
	deadline := time.Now().Add(verifyTime)
	for v.canCompare() {
		got, err := v.remote.read(ctx, v.Next, fetch.Options{Isolation: fetch.ReadUncommitted, MaxBytes: verifyBytes})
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
	return nil
}

// readDecided reads the source up to its stable offset, beyond which no compaction looks. Only this isolation level shows
// the outcome of a transaction whose marker is hidden in the gap of a restore.
func (v *verifier) readDecided(ctx context.Context, from model.Offset) (readResult, error) {
	opts := fetch.Options{Isolation: fetch.ReadCommitted, KeepAborted: true, MaxBytes: verifyBytes}
	return v.remote.read(ctx, from, opts)
}

func (v *verifier) readLocal(ctx context.Context, from model.Offset) (readResult, error) {
	from = max(from, v.local.StartOffset())
	got := readResult{from: from, next: from, end: v.local.Log().EndOffset()}
	if from >= got.end {
		return got, nil
	}
	batches, next, err := readLocal(ctx, v.local, from, readBytes)
	got.batches = slices.DeleteFunc(batches, isCorrupt)
	got.next = next
	return got, err
}

// reportUnexplained turns the records that the searches have not explained into differences, and empties the searches.
func (v *verifier) reportUnexplained(ctx context.Context) error {
	for _, absent := range []*absences{&v.inStandby, &v.inSource} {
		offsets, err := absent.search.result(ctx)
		if err != nil {
			return err
		}
		v.reportNotCompacted(offsets, absent.what+", and compaction does not explain that")
		absent.search = newSearch(v.codecs, absent.search.logs...)
	}
	return nil
}

func (v *verifier) reportMissedDeletions() {
	for _, absent := range []absences{v.inStandby, v.inSource} {
		v.reportNotCompacted(absent.deletions.result(), absent.what+", a tombstone, and still has a value of its key")
	}
}

// reportNotCompacted turns records that have been counted as compacted into differences.
func (v *verifier) reportNotCompacted(offsets []model.Offset, what string) {
	v.Compacted -= int64(len(offsets))
	for _, offset := range offsets {
		v.differ(standbyop.Difference{Offset: offset, What: what})
	}
}
