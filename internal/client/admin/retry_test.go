package admin

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestTransientErrorsAreFoundAtAnyDepth(t *testing.T) {
	response := func(code *kerr.Error) any {
		return &kmsg.ListOffsetsResponse{Topics: []kmsg.ListOffsetsResponseTopic{{
			Partitions: []kmsg.ListOffsetsResponseTopicPartition{{}, {ErrorCode: code.Code}},
		}}}
	}
	for name, c := range map[string]struct {
		result any
		want   bool
	}{
		"no response":           {nil, false},
		"a partition":           {response(kerr.OffsetNotAvailable), true},
		"a missing topic":       {response(kerr.UnknownTopicOrPartition), false},
		"a denied topic":        {response(kerr.TopicAuthorizationFailed), false},
		"a result of kadm":      {kadm.DeleteRecordsResponses{"t": {0: {Err: kerr.NotLeaderForPartition}}}, true},
		"a pending commit":      {kadm.OffsetResponses{"t": {0: {Err: kerr.UnstableOffsetCommit}}}, false},
		"a map of errors":       {kadm.DeleteOffsetsResponses{"t": {0: kerr.CoordinatorNotAvailable}}, true},
		"a map without errors":  {kadm.DeleteOffsetsResponses{"t": {0: nil}}, false},
		"a successful response": {kmsg.NewPtrDescribeConfigsResponse(), false},
	} {
		if got := hasTransient(c.result); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestOffsetsAreRetriedOnlyWhileThatCanHelp(t *testing.T) {
	const timeout = 15 * time.Second
	// failing lists partition 0 of t, and an entry with an error until a time has passed.
	failing := func(partition int32, err error, d time.Duration) ListFunc {
		until := time.Now().Add(d)
		return func(context.Context, ...string) (kadm.ListedOffsets, error) {
			other := kadm.ListedOffset{Topic: "t", Partition: partition, Offset: 7}
			if time.Now().Before(until) {
				other.Err = err
			}
			return kadm.ListedOffsets{"t": {0: {Topic: "t", Offset: 5}, partition: other}}, nil
		}
	}
	for name, c := range map[string]struct {
		partition int32
		err       error
		lasts     time.Duration
		wanted    []int32
		want      string // a part of the error
		waits     bool
	}{
		"just after an election": {partition: 1, err: kerr.OffsetNotAvailable, lasts: 10 * time.Second, waits: true},
		"during an election":     {partition: 1, err: kerr.LeaderNotAvailable, lasts: 10 * time.Second, waits: true},
		"a new topic":            {partition: 1, err: kerr.UnknownTopicOrPartition, lasts: time.Second, waits: true},
		"offline": {
			partition: 1,
			err:       kerr.LeaderNotAvailable,
			lasts:     time.Hour,
			waits:     true,
			want:      "is offline",
		},
		"offline, but unwanted": {partition: 1, err: kerr.LeaderNotAvailable, lasts: time.Hour, wanted: []int32{0}},
		"no such topic": {
			partition: -1,
			err:       kerr.UnknownTopicOrPartition,
			lasts:     time.Hour,
			want:      "does not exist",
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			began := time.Now()
			_, err := ListOffsets(ctx, failing(c.partition, c.err, c.lasts), "t", c.wanted)
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: error %v, want %q", name, err, c.want)
			}
			if waited := time.Since(began); (waited > 0) != c.waits || ctx.Err() != nil {
				t.Errorf("%s: it took %v", name, waited)
			}
		})
	}

	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		listed, err := ListEach(t.Context(), failing(1, kerr.LeaderNotAvailable, time.Hour), []string{"t"})
		if err != nil || !errors.Is(listed.Error(), kerr.LeaderNotAvailable) || time.Since(began) > 0 {
			t.Errorf("a display waited %v for an offline partition: %v", time.Since(began), err)
		}
		listed, err = ListEach(t.Context(), failing(1, kerr.OffsetNotAvailable, time.Second), []string{"t"})
		if err != nil || listed.Error() != nil {
			t.Errorf("a display did not wait for a new leader: %v, %v", err, listed.Error())
		}
	})
}
