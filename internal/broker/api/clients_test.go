package api

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestErrorsOfALeaderChangeOrRebalanceAreRoutine(t *testing.T) {
	for _, e := range []*kerr.Error{
		kerr.NotLeaderForPartition, kerr.LeaderNotAvailable, kerr.FencedLeaderEpoch, kerr.UnknownLeaderEpoch,
		kerr.NotCoordinator, kerr.CoordinatorLoadInProgress, kerr.NotController, kerr.RequestTimedOut,
		kerr.RebalanceInProgress, kerr.MemberIDRequired, kerr.FetchSessionIDNotFound, kerr.OffsetNotAvailable,
	} {
		if !isRoutine(kmsg.Produce, e) {
			t.Errorf("%s counts as a rejection", e.Message)
		}
	}
	for _, e := range []*kerr.Error{
		kerr.InvalidRecord, kerr.InvalidTimestamp, kerr.MessageTooLarge, kerr.CorruptMessage, kerr.NotEnoughReplicas,
		kerr.TopicAuthorizationFailed, kerr.UnknownTopicOrPartition, kerr.UnsupportedVersion, kerr.ProducerFenced,
	} {
		if isRoutine(kmsg.Produce, e) {
			t.Errorf("%s counts as routine", e.Message)
		}
	}
}

func TestANestedErrorHasItsTopic(t *testing.T) {
	resp := kmsg.NewPtrOffsetCommitResponse()
	resp.Topics = []kmsg.OffsetCommitResponseTopic{
		{Topic: "fine", Partitions: make([]kmsg.OffsetCommitResponseTopicPartition, 1)},
		{Topic: "secret", Partitions: []kmsg.OffsetCommitResponseTopicPartition{{ErrorCode: 29}}},
	}
	var found []failure
	newErrorCounter(nil).each(resp, func(f failure) { found = append(found, f) })
	if len(found) != 1 || found[0] != (failure{code: 29, topic: "secret"}) {
		t.Errorf("found %+v", found)
	}
}
