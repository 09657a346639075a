package controller

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/trash"
)

// A standby copies topics of a source cluster into mirror topics, offset for offset, until they are promoted to
// ordinary topics (package mirror). Kafka's ordinary requests could break such a copy. CreatePartitions could give the
// mirror more partitions than its source, DeleteTopics could remove it, and an Apache Kafka broker that registered
// would accept writes to it. The handlers of these requests call the checks in this file.

// checkMirrorDeletion returns an error if a standby needs a topic.
func checkMirrorDeletion(img *image.Image, t *image.Topic) *apiError {
	state := mirror.OfTopic(img, t.ID)
	if state.Rehearsal {
		return inRehearsal(t, state)
	}
	if state.State == mirror.Mirroring {
		return reject(kerr.PolicyViolation, "Topic '%s' is a standby topic of '%s'. Promote it first with "+
			"`ottla standby promote`, or delete the standby and its topics with `ottla standby delete`.",
			t.Name, state.Standby)
	}
	if t.Name == model.StandbyTopic && len(mirror.Names(img)) > 0 {
		return reject(kerr.PolicyViolation, "%s has the checkpoints that a failover needs. "+
			"Delete the standbys first with `ottla standby delete`.", t.Name)
	}
	return nil
}

// checkMirrorGrowth returns an error if another cluster decides how many partitions a topic has.
func checkMirrorGrowth(img *image.Image, t *image.Topic) *apiError {
	state := mirror.OfTopic(img, t.ID)
	if state.State == mirror.Mirroring {
		return reject(kerr.PolicyViolation, "Topic '%s' is a standby topic of '%s'. Add the partitions in the "+
			"source cluster, or promote the topic first with `ottla standby promote`.", t.Name, state.Standby)
	}
	if state.Rehearsal {
		return inRehearsal(t, state)
	}
	if state.State == mirror.ReadOnly {
		return reject(kerr.PolicyViolation, "Topic '%s' is read-only, because another cluster is taking it over. "+
			"Add the partitions there, once the topic is promoted.", t.Name)
	}
	return nil
}

// inRehearsal rejects a change to a topic during a rehearsal, which is a trial failover. The topic must become a mirror
// again afterwards, and the change could not be undone.
func inRehearsal(t *image.Topic, state mirror.Topic) *apiError {
	return reject(kerr.PolicyViolation, "Topic '%s' must stay as it is: %s.", t.Name, mirror.InRehearsal(state.Standby))
}

// startBeyondGap adjusts the records of new partitions of a topic that has failed over, and returns them with the
// further records that they need.
//
// A failover skips a large range of offsets, called a gap, so that no offset of the lost source is used again. The
// source may have added these partitions too, just before it was lost. They therefore also start after the topic's last
// gap, as if the failover had found them empty.
func startBeyondGap(img *image.Image, t *image.Topic, partitions []record.Metadata) []record.Metadata {
	gaps := gap.OfTopic(img, t.ID)
	if len(gaps[0]) == 0 || mirror.OfTopic(img, t.ID).State != mirror.Promoted {
		return partitions
	}
	next := gaps[0][len(gaps[0])-1].End
	edit := mirror.NewEdit(img)
	for _, r := range partitions {
		if p, ok := r.(*record.PartitionRecord); ok {
			// The Handover makes the leader move its log end past the gap, but a leader ignores it in epoch 0.
			p.LeaderEpoch = 1
			p.PartitionEpoch = 1
			gaps[p.PartitionID] = gap.List{{End: next}}
			id := model.TopicIDPartition{ID: t.ID, Partition: p.PartitionID}
			edit.SetPartition(id, mirror.Partition{Handover: &mirror.Handover{Next: model.Offset(next)}})
		}
	}
	// The partitions come last, so that no broker sees one without its handover.
	return slices.Concat(edit.Records(), gaps.Replace(img, t.ID), partitions)
}

// forgetMirror removes the mirror state of a topic that is being deleted. keepDeleted saves the part that an undelete
// restores.
func forgetMirror(img *image.Image, edit *mirror.Edit, t *image.Topic) {
	if mirror.OfTopic(img, t.ID).State == "" && len(mirror.Names(img)) == 0 {
		return
	}
	edit.RemoveTopic(t.ID)
	// A mirror has its source's topic ID, so this ID can return. Later mirrors start above this topic's epochs, which
	// lets replicas recognize its old logs (outdateOldLogs).
	var highest model.Epoch
	for _, p := range t.Partitions() {
		highest = max(highest, p.LeaderEpoch, model.Epoch(p.PartitionEpoch))
	}
	edit.RaiseFirstEpoch(highest + 1)
}

// restoreRole returns the records that make an undeleted topic promoted or read-only again, if it was so at its
// deletion.
func restoreRole(img *image.Image, entry trash.Entry, name string, partitions int) ([]record.Metadata, *apiError) {
	edit := mirror.NewEdit(img)
	edit.RestoreRole(entry.ID, entry.Role(), name != entry.Name)
	needsSupport := edit.Topic(entry.ID).State.RejectsWrites()
	for index := range int32(partitions) {
		if edit.Partition(model.TopicIDPartition{ID: entry.ID, Partition: index}).Rewind != nil {
			needsSupport = true
		}
	}
	if ids := img.BrokersWithout(mirror.Feature); needsSupport && len(ids) > 0 {
		return nil, reject(kerr.InvalidRequest,
			"brokers %v run Apache Kafka, and would "+
				"ignore that the topic is read-only or is being promoted; migrate or unregister them first", ids)
	}
	return edit.Records(), nil
}

// checkMirrorSupport rejects the registration of a broker that runs Apache Kafka, if it would ignore that a topic
// rejects writes or that a log must be truncated.
func checkMirrorSupport(img *image.Image, have image.FeatureRanges) *kerr.Error {
	if have.Has(mirror.Feature) {
		return nil
	}
	for t := range img.Topics() {
		state := mirror.OfTopic(img, t.ID).State
		if state.RejectsWrites() || state != "" && hasRewind(img, t) {
			return kerr.UnsupportedVersion
		}
	}
	return nil
}

// hasRewind reports whether the replicas of any of a topic's partitions still have to truncate their logs.
func hasRewind(img *image.Image, t *image.Topic) bool {
	for index := range t.Partitions() {
		if mirror.OfPartition(img, model.TopicIDPartition{ID: t.ID, Partition: index}).Rewind != nil {
			return true
		}
	}
	return false
}
