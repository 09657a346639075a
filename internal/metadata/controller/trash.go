package controller

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/trash"
)

// An operator deletes "orders" by mistake, and wants it back an hour later. To allow that, the controller writes a
// trash entry (package trash) with each deletion, which has the topic's configs, replicas and epochs. Brokers keep the
// logs for as long as the entry exists. This file writes the entries, removes them after ottla.topic.undelete.ms, and
// creates a topic again from its entry and the logs that the brokers still have.

const (
	// trashSweepMin is the shortest time between two checks for expired entries, each of which reads
	// them all.
	trashSweepMin = time.Second
	// trashSweepMax is the longest time between two checks while there are entries. Deadlines are wall-clock times, so
	// a longer sleep could miss a correction of the clock.
	trashSweepMax = time.Minute
)

// keepDeleted returns the records that add the trash entry of a topic that is being deleted, unless the topic cannot be
// undeleted. The entry lasts for ottla.topic.undelete.ms or atLeast, whichever is longer, but for at most half of a
// deadline for deletions that is set for the topic.
func (c *Controller) keepDeleted(env Env, t *image.Topic, atLeast time.Duration) []record.Metadata {
	var period time.Duration
	if c.cfg.Undelete != nil {
		period = c.cfg.Undelete(env.Image)
	}
	period = max(period, atLeast)
	// A standby may delete its copy of a topic without an operator's request, and then asks for a longer period.
	for _, p := range mirror.OfPartitions(env.Image, t.ID) {
		if p.Stop != nil {
			period = max(period, time.Duration(p.Stop.KeepMs)*time.Millisecond)
		}
	}
	overrides := env.Image.Config(image.ConfigResource{Type: image.TopicConfig, Name: t.Name})
	if ms, err := strconv.ParseInt(strings.TrimSpace(overrides[config.DeleteDeadline]), 10, 64); err == nil {
		period = min(period, config.Span(ms, time.Millisecond)/2)
	}
	// A running broker without the feature would discard the topic's offsets and the outcomes of its transactions.
	if period <= 0 || model.InternalTopic(t.Name) || len(env.Image.UnfencedBrokersWithout(trash.Feature)) > 0 {
		return c.eraseDeleted(env, t)
	}
	c.trashAt = sooner(c.trashAt, env.Now.Add(min(period, trashSweepMax)))
	return append(trash.Keep(env.Image, t, env.Now, period), trash.KeepRole(t.ID, mirror.RoleOf(env.Image, t.ID))...)
}

// eraseDeleted returns the records that accompany the deletion of a topic that cannot be undeleted.
func (c *Controller) eraseDeleted(env Env, t *image.Topic) []record.Metadata {
	undeleted, _ := trash.Find(env.Image, t.ID) // the topic may have been undeleted before
	return append(c.keepErasedNote(env, trash.NoteErased(env.Image, t)), undeleted.Remove()...)
}

// endEntry returns the records that remove an entry, after which its topic cannot be undeleted.
func (c *Controller) endEntry(env Env, e trash.Entry) []record.Metadata {
	return append(c.keepErasedNote(env, e.NoteErased(env.Image)), e.Remove()...)
}

// keepErasedNote returns the records of a note for the brokers that miss a deletion, and schedules its removal. It
// returns none while the cluster may have a controller that would never remove the note.
func (c *Controller) keepErasedNote(env Env, note []record.Metadata) []record.Metadata {
	if len(note) == 0 || !defaults.Adopted(env.Image) {
		return nil
	}
	c.trashAt = sooner(c.trashAt, env.Now.Add(trashSweepMax))
	return note
}

// watchTrash schedules the removal of the entries and notes that an earlier controller has left.
func (c *Controller) watchTrash(env Env) {
	c.trashAt = time.Time{}
	if _, found := trash.EndErasedNotes(env.Image); found {
		c.trashAt = env.Now.Add(trashSweepMax)
	}
	for range trash.All(env.Image) {
		c.trashAt = env.Now.Add(trashSweepMin)
		return
	}
}

// sweepTrash removes the entries whose deadlines have passed, and the notes that no broker needs any more.
func (c *Controller) sweepTrash(env Env) []Result {
	if c.trashAt.IsZero() || env.Now.Before(c.trashAt) {
		return nil
	}
	c.trashAt = time.Time{}
	recs, hasNotes := trash.EndErasedNotes(env.Image)
	if hasNotes {
		c.trashAt = env.Now.Add(trashSweepMax)
	}
	recs = recs[:min(len(recs), maxRecords/2)] // the rest waits, so that entries expire too
	for e := range trash.All(env.Image) {
		left := e.Deadline.Sub(cmp.Or(env.Expiry, env.Now))
		if left <= 0 && len(recs) < maxRecords {
			recs = append(recs, c.endEntry(env, e)...)
		}
		// An expired entry is checked again too, in case this result is dropped.
		c.trashAt = sooner(c.trashAt, env.Now.Add(min(max(left, trashSweepMin), trashSweepMax)))
	}
	if len(recs) == 0 {
		return nil
	}
	return []Result{{Records: recs, Txn: len(recs) > maxRecords}}
}

// changeTrash handles a broker's request to undelete a topic, to erase it early, or to record a transaction's outcome.
// value is a trash.Change as JSON.
func (c *Controller) changeTrash(env Env, value []byte) Result {
	var result trash.ChangeResult
	recs, e := c.trashRecords(env, value, &result)
	if e != nil {
		result = trash.ChangeResult{Code: e.code, Message: e.text}
	}
	return Result{Records: recs, Response: taggedResponse(ottlatag.TrashChange, result)}
}

func (c *Controller) trashRecords(env Env, value []byte, result *trash.ChangeResult) ([]record.Metadata, *apiError) {
	var change trash.Change
	if err := json.Unmarshal(value, &change); err != nil {
		return nil, reject(kerr.InvalidRequest, "malformed request for a deleted topic: %v", err)
	}
	entry, found := trash.Find(env.Image, change.ID)
	switch {
	case !found && change.Undelete != nil:
		return nil, reject(kerr.UnknownTopicID, "the deleted topic has just expired or been erased")
	case !found:
		return nil, nil
	case change.Undelete != nil:
		return c.undelete(env, entry, change.Undelete, result)
	case change.Ended != nil:
		return recordOutcome(entry, change.Ended)
	case change.Erase && entry.RestoredAs != "":
		return nil, reject(kerr.TopicAlreadyExists, "the topic has just been undeleted as %q", entry.RestoredAs)
	case change.Erase:
		return c.endEntry(env, entry), nil
	}
	return nil, reject(kerr.InvalidRequest, "unknown request for a deleted topic; upgrade the controllers")
}

// recordOutcome notes how a transaction has ended whose marker cannot reach a deleted topic's logs.
func recordOutcome(entry trash.Entry, ended *trash.Ended) ([]record.Metadata, *apiError) {
	if entry.AwaitsOutcome(ended.Producer) {
		return entry.AddOutcome(ended.Producer, ended.Outcome), nil
	}
	if _, recorded := entry.Outcome(ended.Producer); recorded {
		return nil, nil
	}
	// The topic was undeleted in the meantime, so the transaction coordinator must write the marker as usual.
	return nil, reject(kerr.LeaderNotAvailable, "topic %q is back, so its leaders need the marker", entry.Name)
}

// undelete returns the records that create a deleted topic again, with its ID.
func (c *Controller) undelete(
	env Env, entry trash.Entry, req *trash.Undelete, result *trash.ChangeResult,
) ([]record.Metadata, *apiError) {
	img := env.Image
	if _, exists := img.TopicByID(entry.ID); exists && entry.RestoredAs == req.Name {
		return nil, nil // a retry
	}
	if e := c.checkUndelete(env, entry, req); e != nil {
		return nil, e
	}
	partitions, err := entry.Partitions()
	if err != nil {
		return nil, reject(kerr.UnknownServerError, "%v", err)
	}
	// Holders are the brokers' reports of the logs that they keep. Drop the reports of brokers that cannot lead, or
	// that have restarted since and so no longer protect these logs from being erased.
	holders := slices.DeleteFunc(slices.Clone(req.Holders), func(h trash.Holder) bool {
		b, ok := img.Broker(h.Broker)
		return !ok || b.Epoch != h.Epoch || !active(img, h.Broker)
	})
	plan, err := trash.NewPlan(partitions, holders)
	if err != nil {
		return nil, reject(kerr.ReplicaNotAvailable, "%v", err)
	}
	if e := c.storedPolicies(img).checkUndelete(entry, req.Name, plan.Starts); e != nil {
		return nil, e
	}
	// A read-only or promoted state goes first, so that no broker sees the topic without it.
	recs, e := restoreRole(img, entry, req.Name, len(partitions))
	if e != nil {
		return nil, e
	}
	result.Warnings = plan.Warnings

	topic := record.NewTopicRecord()
	topic.Name = req.Name
	topic.TopicID = entry.ID
	recs = append(recs, topic)
	configs := entry.Configs()
	res := image.ConfigResource{Type: image.TopicConfig, Name: req.Name}
	for _, key := range slices.Sorted(maps.Keys(configs)) {
		recs = append(recs, configRecord(res, key, configs[key]))
	}
	for number, start := range plan.Starts {
		recs = append(recs, undeletedPartition(img, entry.ID, int32(number), start))
	}
	return append(recs, entry.Restore(req.Name, env.Now)...), nil
}

func (c *Controller) checkUndelete(env Env, entry trash.Entry, req *trash.Undelete) *apiError {
	// With another deletion time, the topic was undeleted and deleted again, and the request describes outdated logs.
	if entry.RestoredAs != "" || !entry.Deleted.Equal(req.Deleted) {
		return reject(kerr.UnknownTopicID, "someone else has undeleted the topic meanwhile")
	}
	if model.InternalTopic(req.Name) {
		return reject(kerr.InvalidTopicException, "%q is the name of an internal topic", req.Name)
	}
	if e := (&creation{env: env}).checkName(req.Name); e != nil {
		return e
	}
	if ids := env.Image.UnfencedBrokersWithout(trash.Feature); len(ids) > 0 {
		return reject(kerr.InvalidRequest,
			"broker %d runs Apache Kafka; migrate or stop it first", ids[0])
	}
	if e := checkSchemaValidation(env.Image, req.Name, nil, entry.Configs()); e != nil {
		return e
	}
	if e := c.checkTiering(env.Image, req.Name, nil, entry.Configs()); e != nil {
		return e
	}
	return c.checkRecreation(env, req.Name, entry.ID)
}

// undeletedPartition returns the record of a partition that comes back. Its epochs continue, so that
// replicas truncate and clients are fenced as after an election.
func undeletedPartition(img *image.Image, topic model.UUID, number int32, s trash.Start) *record.PartitionRecord {
	r := record.NewPartitionRecord()
	r.TopicID = topic
	r.PartitionID = number
	r.Replicas = ids(s.Replicas)
	r.AddingReplicas = ids(s.Adding)
	r.RemovingReplicas = ids(s.Removing)
	r.ISR = ids(s.NewISR)
	r.Leader = int32(s.NewLeader)
	r.LeaderEpoch = int32(s.LeaderEpoch) + 1
	r.PartitionEpoch = s.PartitionEpoch + 1
	r.LeaderRecoveryState = s.RecoveryState
	for _, id := range s.Replicas {
		dir := defaultDir(img, id)
		if kept, ok := s.Dirs[id]; ok && dir != model.ZeroUUID { // zero means that the metadata has no directories
			dir = kept
		}
		r.Directories = append(r.Directories, dir)
	}
	return r
}
