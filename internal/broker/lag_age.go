package broker

import (
	"context"
	"slices"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/sys/metric"
)

// A lag of 1,000 records is a second's worth on one topic and a week's on another, so ottla_group_lag_seconds reports
// the age of the oldest record that a group has not read. This file is the group coordinator's part. The coordinator
// knows the group's offsets, but the records are with the partitions' leaders, so it requests their timestamps.
// lag_unread.go is the leader's part.
//
// If producers set old event times as timestamps, a group looks late even though it reads each record at once.

// ageTimeout is how long a scrape waits for the timestamps. It is separate from lagTimeout, which a single leader that
// does not respond uses up.
const ageTimeout = 2 * unreadTimeout

// emitAges emits the age of the oldest unread record for each pair of a group and a topic. It omits a pair if one of
// its partitions is unknown, because that partition may have the oldest record.
func (m *LagMeter) emitAges(s metric.Scrape, emit metric.Emit, img *image.Image, lags topicLags) {
	times := m.oldestUnread(img, lags)
	now := time.Now().UnixMilli()
	oldest := m.metrics.Largest()
	for labels, timestamp := range times {
		if timestamp >= 0 {
			age := max(0, now-timestamp) // also 0 for nothingUnread, and if a producer's clock is ahead
			oldest.Add(float64(age)/1000, labels[0], labels[1])
		}
	}
	oldest.Emit(s, func(s metric.Scrape, age float64, labels ...string) {
		// Pairs beyond the bound on series are summed under the label Other, but a sum of ages means nothing.
		if labels[0] != metric.Other {
			emit(s, age, labels...)
		}
	})
}

// oldestUnread returns the timestamp of the oldest unread record for each pair of a group and a topic whose lag is
// known. The value is nothingUnread if the group has read everything, and unknownTime if a leader fails, is too slow,
// or does not support unreadOperation.
func (m *LagMeter) oldestUnread(img *image.Image, lags topicLags) map[[2]string]int64 {
	times := make(map[[2]string]int64, len(lags))
	queries := make(map[model.NodeID][]*unreadQuery)
	for labels, l := range lags {
		if !l.known() {
			continue
		}
		times[labels] = nothingUnread
		for leader, query := range queriesByLeader(img, labels[1], l.unread) {
			query.group = labels[0]
			queries[leader] = append(queries[leader], query)
		}
	}

	// Send one request to each leader, all in parallel.
	ctx, cancel := context.WithTimeout(m.Ctx, ageTimeout)
	defer cancel()
	var mu sync.Mutex
	var calls sync.WaitGroup
	for leader, list := range queries {
		calls.Go(func() {
			found, err := operation.Call[[]int64](ctx, m.peer(leader), unreadOperation, list)
			if err != nil || len(found) != len(list) {
				found = slices.Repeat([]int64{unknownTime}, len(list))
			}
			mu.Lock()
			defer mu.Unlock()
			for i, query := range list {
				labels := [2]string{query.group, query.Topic}
				// unknownTime is below every timestamp, so one unknown part makes the whole result unknown.
				times[labels] = min(times[labels], found[i])
			}
		})
	}
	calls.Wait()
	return times
}

// readPosition is the offset from which a group has yet to read a partition.
type readPosition struct {
	partition int32
	offset    model.Offset
}

// queriesByLeader splits a group's positions in a topic by the partitions' leaders. Partitions without a leader are
// listed under NoNode. The call to NoNode fails, which makes their result unknown.
func queriesByLeader(img *image.Image, topic string, positions []readPosition) map[model.NodeID]*unreadQuery {
	queries := make(map[model.NodeID]*unreadQuery)
	t, _ := img.Topic(topic) // positionsOf has found the partitions in the same image
	for _, at := range positions {
		part, _ := t.Partition(at.partition)
		query := queries[part.Leader]
		if query == nil {
			query = &unreadQuery{Topic: topic}
			queries[part.Leader] = query
		}
		query.Partitions = append(query.Partitions, at.partition)
		query.Offsets = append(query.Offsets, at.offset)
	}
	return queries
}
