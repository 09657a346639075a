package controller

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/trash"
)

// This file has what Kafka's requests must observe in a cluster with standbys (package mirror).

// checkMirrorDeletion returns an error if a standby needs a topic.
func checkMirrorDeletion(img *image.Image, t *image.Topic) *apiError {
	state := mirror.OfTopic(img, t.ID)
	if state.Rehearsal {
		return inRehearsal(t, state)
	}
	if state.State == mirror.Mirroring {
		return reject(kerr.PolicyViolation, "Topic '%s' is a mirror topic of standby '%s'. Promote it first with "+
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
		return reject(kerr.PolicyViolation, "Topic '%s' is a mirror topic of standby '%s'. Add the partitions in the "+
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

// inRehearsal rejects a change that the end of a rehearsal could not undo.
func inRehearsal(t *image.Topic, state mirror.Topic) *apiError {
	return reject(kerr.PolicyViolation, "Topic '%s' must stay as it is: %s.", t.Name, mirror.InRehearsal(state.Standby))
}

// startBeyondGap makes the new partitions of a promoted topic start after its last gap, as if a failover had found
// them empty. The lost source may have had them, too late for the standby to know. It returns all records.
func startBeyondGap(img *image.Image, t *image.Topic, partitions []record.Metadata) []record.Metadata {
	gaps := gap.OfTopic(img, t.ID)
	if len(gaps[0]) == 0 || mirror.OfTopic(img, t.ID).State != mirror.Promoted {
		return partitions
	}
	next := gaps[0][len(gaps[0])-1].End
	edit := mirror.NewEdit(img)
	for _, r := range partitions {
		if p, ok := r.(*record.PartitionRecord); ok {
			p.LeaderEpoch = 1 // a leader carries out no handover in epoch 0
			p.PartitionEpoch = 1
			gaps[p.PartitionID] = gap.List{{End: next}}
			id := model.TopicIDPartition{ID: t.ID, Partition: p.PartitionID}
			edit.SetPartition(id, mirror.Partition{Handover: &mirror.Handover{Next: model.Offset(next)}})
		}
	}
	// The partitions come last, so that no broker sees one without its handover.
	return slices.Concat(edit.Records(), gaps.Replace(img, t.ID), partitions)
}

// forgetMirror removes the state of a topic that is being deleted. keepDeleted keeps what can come back.
func forgetMirror(img *image.Image, edit *mirror.Edit, t *image.Topic) {
	if mirror.OfTopic(img, t.ID).State == "" && len(mirror.Names(img)) == 0 {
		return
	}
	edit.RemoveTopic(t.ID)
	var highest model.Epoch
	for _, p := range t.Partitions() {
		highest = max(highest, p.LeaderEpoch, model.Epoch(p.PartitionEpoch))
	}
	edit.RaiseFirstEpoch(highest + 1)
}

// restoreRole returns the records that give an undeleted topic the state that it had as a promoted or read-only one.
func restoreRole(img *image.Image, entry trash.Entry, name string, partitions int) ([]record.Metadata, *apiError) {
	edit := mirror.NewEdit(img)
	edit.RestoreRole(entry.ID, entry.Role(), name != entry.Name)
	needsSupport := edit.Topic(entry.ID).State.RejectsWrites()
	for index := range int32(partitions) {
		if edit.Partition(model.TopicIDPartition{ID: entry.ID, Partition: index}).Rewind != nil {
			needsSupport = true
		}
	}
	if ids := brokersWithout(img, mirror.Feature); needsSupport && len(ids) > 0 {
		return nil, reject(
			kerr.InvalidRequest,
			"brokers %v run Apache Kafka or an earlier release of Ottla, and would "+
				"ignore that the topic is read-only or is being promoted; upgrade or unregister them first",
			ids,
		)
	}
	return edit.Records(), nil
}

// checkMirrorSupport keeps Apache Kafka and earlier releases out while they would ignore a state or an order.
func checkMirrorSupport(img *image.Image, have []kmsg.BrokerRegistrationRequestFeature) *kerr.Error {
	isMirror := func(f kmsg.BrokerRegistrationRequestFeature) bool { return f.Name == mirror.Feature }
	if slices.ContainsFunc(have, isMirror) {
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

func hasRewind(img *image.Image, t *image.Topic) bool {
	for index := range t.Partitions() {
		if mirror.OfPartition(img, model.TopicIDPartition{ID: t.ID, Partition: index}).Rewind != nil {
			return true
		}
	}
	return false
}
