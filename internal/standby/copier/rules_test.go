package copier

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

func TestOnlyALastingSignOfALossStopsARoute(t *testing.T) {
	id := model.UUID{1}
	found := partitionMetadata{topicID: id, leader: fetch.Leader{ID: 1, Epoch: 5}}
	stale := partitionMetadata{topicID: id, leader: fetch.Leader{ID: 2, Epoch: 4}}
	other := partitionMetadata{topicID: model.UUID{2}, leader: found.leader}
	unknown := partitionMetadata{err: kerr.UnknownTopicOrPartition}
	denied := partitionMetadata{err: kerr.TopicAuthorizationFailed}
	down := partitionMetadata{err: errors.New("connection refused")}
	for name, c := range map[string]struct {
		ownID         bool
		metadataIndex []partitionMetadata // half of confirmTime apart
		cause         mirror.Cause
		leader        int32 // 0 if the partition cannot be fetched
	}{
		"deleted": {
			metadataIndex: []partitionMetadata{found, unknown, unknown, unknown},
			cause:         mirror.Deleted,
		},
		"recreated": {
			metadataIndex: []partitionMetadata{unknown, other, other, other},
			cause:         mirror.Recreated,
		},
		"briefly unknown":          {metadataIndex: []partitionMetadata{unknown, unknown, found, unknown, unknown}},
		"unknown around an outage": {metadataIndex: []partitionMetadata{unknown, down, down, unknown}},
		"denied":                   {metadataIndex: []partitionMetadata{denied, denied, denied, denied}},
		"stale ID":                 {metadataIndex: []partitionMetadata{other, other, found}, leader: 1},
		"own ID":                   {ownID: true, metadataIndex: []partitionMetadata{other, other, other}, leader: 1},
		"stale leader":             {metadataIndex: []partitionMetadata{found, stale, stale, found, stale}, leader: 1},
		"epochs start again":       {metadataIndex: []partitionMetadata{found, stale, stale, stale}, leader: 2},
	} {
		r := newRoute(id, mirror.Topic{OwnID: c.ownID})
		now := time.Unix(1, 0)
		var cause mirror.Cause
		var err error
		for _, s := range c.metadataIndex {
			now = now.Add(confirmTime / 2)
			if cause, err = r.update(s, now); cause != "" {
				break
			}
		}
		if cause != c.cause || (err == nil) != (c.leader != 0) || err == nil && r.leader.ID != c.leader {
			t.Errorf("%s: cause %q, error %v, leader %+v", name, cause, err, r.leader)
		}
	}
}

func TestLaggingLeaderOrStaleBrokerIsNoLoss(t *testing.T) {
	p := &partition{end: 10}
	now := time.Unix(1, 0)
	short := &fetch.Result{Err: &fetch.BeyondEndError{Offset: 10, HighWatermark: 7}}
	lagging := &fetch.Result{Err: kerr.OffsetNotAvailable}
	results := []*fetch.Result{lagging, lagging, lagging, short, short, lagging, short, short, short}
	for i, r := range results {
		now = now.Add(confirmTime / 2)
		err := p.handleFetchError(r, now)
		if err == nil || errors.As(err, new(*lossError)) != (i == len(results)-1) {
			t.Errorf("result %d: %v", i, err)
		}
	}
}

func TestMayMissTombstones(t *testing.T) {
	start := time.Unix(1, 0)
	for _, c := range []struct {
		tombstoneClock
		retention, elapsed time.Duration
		want               bool
	}{
		{tombstoneClock{}, 0, time.Hour, false},
		{tombstoneClock{since: start}, time.Hour, time.Hour - 1, false},
		{tombstoneClock{since: start}, time.Hour, time.Hour, true},
		{tombstoneClock{since: start, isFirstCopy: true}, time.Hour, time.Hour, true},
		{tombstoneClock{since: start, isFirstCopy: true}, 0, time.Second, true},
	} {
		if got := c.mayMiss(c.retention, start.Add(c.elapsed)); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}

func TestBisectFindsTheDivergence(t *testing.T) {
	const end = 40
	for divergence := range model.Offset(end + 1) {
		got := bisect(0, end, func(from, to model.Offset) (probe, error) {
			to = min(to, from+3)
			found := probe{differsAt: model.NoOffset}
			if from < divergence {
				found.agreed = min(to, divergence)
			}
			if to > divergence {
				found.differsAt = max(from, divergence)
			}
			return found, nil
		})
		if got != divergence && (divergence > 0 || got != model.NoOffset) {
			t.Errorf("divergence at %d: got %d", divergence, got)
		}
	}
}

// legacyMessage returns a message in format v1, or in v0 if the timestamp is negative.
func legacyMessage(offset, timestamp int64, attributes int8, value []byte) []byte {
	message := (&kmsg.MessageV0{Offset: offset, Attributes: attributes, Value: value}).AppendTo(nil)
	if timestamp >= 0 {
		v1 := kmsg.MessageV1{Offset: offset, Magic: 1, Attributes: attributes, Timestamp: timestamp, Value: value}
		message = v1.AppendTo(nil)
	}
	binary.BigEndian.PutUint32(message[8:], uint32(len(message)-batch.LengthEnd))
	binary.BigEndian.PutUint32(message[12:], crc32.ChecksumIEEE(message[legacyMagicAt:]))
	return message
}

func TestOldMessageFormatsAreRebuilt(t *testing.T) {
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, _ = w.Write(slices.Concat(legacyMessage(0, 1, 0, []byte("c")), legacyMessage(2, 2, 0, []byte("d"))))
	_ = w.Close()
	r := &fetch.Result{Cursor: fetch.NewCursor("t", [16]byte{}, 0, fetch.At(5)), Batches: []fetch.Batch{
		{Data: legacyMessage(0, -1, 0, []byte("a")), Next: 1},
		{Data: legacyMessage(1, 7, 0, []byte("b")), Next: 2},
		{Data: legacyMessage(4, 9, int8(batch.Gzip)|legacyLogAppendTime, compressed.Bytes()), Next: 5},
	}}
	codecs := batch.NewCodecs()
	batches, err := batchesOf(codecs, fetch.Cluster{}, r)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, b := range batches {
		for record, err := range codecs.Records(b, 0) {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, fmt.Sprintf("%d:%s@%d", record.Offset, record.Value, record.Timestamp))
		}
	}
	if want := []string{"0:a@-1", "1:b@7", "2:c@9", "4:d@9"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
