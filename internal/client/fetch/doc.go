// Package fetch reads partitions from a Kafka cluster, Ottla or any other. It is the only client
// code that builds Fetch requests; franz-go provides the connections.
//
// A consumer delivers nothing for transaction markers, aborted records and the empty batches that
// compaction leaves, so its user cannot tell the end of a partition from a slow broker. Here every
// result has the exact offset at which reading continues, whether or not it has records.
//
// # Layers
//
// Use the highest layer that fits:
//
//   - [Follow] and [ReadRange] pass the records of a topic, or of a range of offsets, to a function.
//   - [ReadPastOpen] does so for the committed records that an open transaction holds back.
//   - A [Reader] polls the partitions of a topic, with one request to each leader at a time.
//   - [Topic.Fetch] fetches once at any offset, with retries.
//   - [Cluster.Fetch] is one attempt with one leader, for a caller that schedules its own requests.
//     It takes the leaders from a [Metadata], and keeps a [Cursor] for each partition.
//   - A [Session] is the same for many partitions that are mostly idle.
//
// For example, to keep a compacted topic in memory:
//
//	topic := fetch.NewTopic(fetch.Via(client), "settings")
//	err := fetch.Follow(ctx, topic, fetch.Config{}, func(u fetch.Update) error {
//		if u.Err != nil && !fetch.Retriable(u.Err) {
//			return u.Err
//		}
//		for _, r := range u.Records {
//			settings[string(r.Key)] = r.Value
//		}
//		return nil
//	})
//
// The two lower layers return record batches that point into the response. A [Decoder] turns them
// into franz-go's records within a memory budget, and [Batch.Records] iterates over them in place.
// A caller that is done with the records of each poll can give them back to a [RecordPool].
//
// # Lost records
//
// No offset is skipped or read twice without an error that reports it:
//
//   - [TruncationError]: the leader lacks records that were read, as after an unclean election. The
//     position has moved back to where the logs diverge.
//   - [DeletedError]: the position was below the log start offset, and has moved there.
//   - [BeyondEndError]: the position is after the end of the log, and no leader epoch shows why. It
//     has not moved.
//   - [ErrTopicDeleted]: the topic no longer exists, or another has taken its name.
//
// After the first two, the caller decides whether to stop or to go on reading.
//
// Truncation is detected as in KIP-320. Every request carries the leader epoch from the metadata, so
// a new leader rejects it. Before the first fetch from that leader, OffsetForLeaderEpoch shows where
// the epoch of the last batch that was read ends in its log. A cursor also remembers where each
// epoch started, as a replica does, which locates the divergence if the leader never had that epoch.
// One that has not read a batch yet validates the epoch of the last leader whose log reached it.
//
// # Concurrency
//
// Cluster, Metadata and Topic are safe for concurrent use. A Cursor is a value that may be copied.
// A Reader, a Session and a Decoder belong to one goroutine. A broker responds to the Fetch requests of one
// franz-go client in order, so readers that wait for new records should each have their own client.
// That client may be used for other kinds of requests. Idle readers can share one through a [Watcher].
package fetch
