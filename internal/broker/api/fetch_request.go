package api

import (
	"math"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/broker/api/codec"
	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
)

// This file decodes Fetch requests. It does so by hand, into pooled slices, because consumers and followers send them
// continuously, and kmsg would allocate for each partition. The parser must therefore enforce two things itself: it
// rejects the requests that Kafka could not decode, and it stops when a request lists more partitions than the memory
// limit allows.

// fetchRequest is a decoded Fetch request. Its strings alias the request body.
type fetchRequest struct {
	replica      model.NodeID
	broker       model.BrokerEpoch // the follower's broker epoch, or -1 if not specified
	impaired     bool              // the follower's disk is full or has just recovered (ottlatag.ImpairedFollower)
	pipelined    bool              // the follower wants to keep several requests in flight (ottlatag.FetchPipeline)
	acks         []byte            // the value of that tag: encoded replication.Acks
	maxWait      time.Duration
	minBytes     int32
	maxBytes     int32
	committed    bool // read_committed
	anywhere     bool // a follower may serve the request
	forStore     bool // see readsForStore
	sessionID    int32
	sessionEpoch int32
	parts        []fetchPart
	forget       []partKey
	rack         string
	memory       int64 // estimated memory of the partitions; parsing stops above Server.maxDecoded
}

// fetchPart is one partition that the request adds or changes.
type fetchPart struct {
	key  partKey
	read broker.Read
	max  int32
}

// partKey identifies a partition within a session: by topic name up to v12, by
// id from v13.
type partKey struct {
	name      string
	id        model.UUID
	partition int32
}

// keptPartitions is the largest number of partitions whose slices a pooled request keeps for reuse.
const keptPartitions = 4096

// drop clears all references to the request body.
func (q *fetchRequest) drop() {
	clear(q.parts)
	clear(q.forget)
	q.parts = q.parts[:0]
	q.forget = q.forget[:0]
	q.rack = ""
	q.acks = nil
	if cap(q.parts) > keptPartitions {
		q.parts = nil
	}
	if cap(q.forget) > keptPartitions {
		q.forget = nil
	}
}

// setReader copies the reader's identity and isolation level into a partition read. They always
// come from the current request, even for partitions cached in a session.
func (q *fetchRequest) setReader(r *broker.Read) {
	r.Replica = q.replica
	r.Broker = q.broker
	r.Impaired = q.impaired
	r.Committed = q.committed
	r.Anywhere = q.anywhere
	r.ForStore = q.forStore
}

// readsForStore reports whether a client is a consumer with which Kafka Streams fills its state stores. The broker
// treats such a consumer specially if its offset is inside a gap, a range of offsets that a restore or a failover has
// skipped.
//
// Streams appends these suffixes to any client.id. The topic's name would not identify the consumer: a global store
// reads any topic, and other readers of a changelog must be able to start inside a gap.
func readsForStore(clientID string) bool {
	return strings.HasSuffix(clientID, "-restore-consumer") || strings.HasSuffix(clientID, "-global-consumer")
}

// parse decodes a Fetch request (versions 4 to 18) in place. It returns false if the request is malformed, or needs
// more memory than Server.maxDecoded.
func (f *fetch) parse(body []byte, version int16) bool {
	r := codec.NewReader(body, version >= 12)
	q := &f.req
	*q = fetchRequest{replica: -1, broker: -1, sessionEpoch: -1, parts: q.parts[:0], forget: q.forget[:0]}
	if version <= 14 {
		q.replica = model.NodeID(r.Int32())
	}
	q.maxWait = time.Duration(max(0, r.Int32())) * time.Millisecond
	q.minBytes = r.Int32()
	q.maxBytes = r.Int32()
	q.committed = r.Int8() == 1
	if version >= 7 {
		q.sessionID = r.Int32()
		q.sessionEpoch = r.Int32()
	}

	// The partitions to fetch. Each takes at least 16 bytes.
	for range r.Array(minTopic(r.Flexible())) {
		key := f.parseTopic(&r, version)
		n := r.Array(16)
		// Check the memory before allocating it. The topic's name counts for each partition, because a session copies
		// it that often.
		if q.memory += int64(n) * int64(fetchPartMemory+len(key.name)); q.memory > f.s.maxDecoded {
			return false
		}
		q.parts = slices.Grow(q.parts, n)
		for range n {
			f.parsePartition(&r, version, key)
			if r.Failed() {
				return false
			}
		}
		r.Tags(nil)
	}

	// The partitions to remove from the session.
	if version >= 7 {
		for range r.Array(minTopic(r.Flexible())) {
			key := f.parseTopic(&r, version)
			n := r.Array(4)
			if q.memory += int64(n) * int64(forgetPartMemory+len(key.name)); q.memory > f.s.maxDecoded {
				return false
			}
			for range n {
				key.partition = r.Int32()
				q.forget = append(q.forget, key)
			}
			r.Tags(nil)
		}
	}
	// Clients can fetch from followers since the version that added the rack (KIP-392).
	if q.anywhere = version >= 11; q.anywhere {
		q.rack = r.Text()
	}
	r.Tags(func(tag uint32, body *codec.Reader) { q.parseTag(tag, body, version) })
	q.forStore = q.replica < 0 && f.r != nil && f.r.ClientID != nil && readsForStore(*f.r.ClientID)
	// This comes last, because from version 15 the replica ID is in a tagged field at the end of the request.
	for i := range q.parts {
		q.setReader(&q.parts[i].read)
	}
	return !r.Failed()
}

// parseTag parses a tagged field at the top level of the request.
func (q *fetchRequest) parseTag(tag uint32, body *codec.Reader, version int16) {
	switch tag {
	case 0: // ClusterId
		body.NullString()
	case 1: // ReplicaState
		id := model.NodeID(body.Int32())
		epoch := model.BrokerEpoch(body.Int64())
		body.Tags(nil)
		body.FailIf(version < 15)
		q.replica = id
		q.broker = epoch
	case ottlatag.ImpairedFollower:
		q.impaired = true
	case ottlatag.FetchPipeline:
		q.pipelined = version >= 15 // a pipeline needs topic IDs and the replica state
		q.acks = body.Rest()
		body.FailIf(len(q.acks)%replication.AckSize != 0)
	}
}

func (f *fetch) parseTopic(r *codec.Reader, version int16) (key partKey) {
	if version >= 13 {
		key.id = r.UUID()
	} else {
		key.name = r.Text()
	}
	return key
}

func (f *fetch) parsePartition(r *codec.Reader, version int16, key partKey) {
	p := fetchPart{key: key}
	p.read = broker.Read{Epoch: model.NoEpoch, LastEpoch: model.NoEpoch, Start: model.NoOffset}
	p.key.partition = r.Int32()
	if version >= 9 {
		p.read.Epoch = model.Epoch(r.Int32())
	}
	p.read.Offset = model.Offset(r.Int64())
	if version >= 12 {
		p.read.LastEpoch = model.Epoch(r.Int32())
	}
	if version >= 5 {
		p.read.Start = model.Offset(r.Int64())
	}
	if p.max = r.Int32(); p.max < 0 {
		p.max = math.MaxInt32
	}
	r.Tags(func(tag uint32, body *codec.Reader) { checkPartTag(tag, body, version) })
	f.req.parts = append(f.req.parts, p)
}

// checkPartTag parses a partition's tagged fields. They are unused here, but a request that Kafka
// could not decode must be rejected.
func checkPartTag(tag uint32, body *codec.Reader, version int16) {
	switch tag {
	case 0: // ReplicaDirectoryId
		body.FailIf(version < 17)
		body.UUID()
	case 1: // HighWatermark
		body.FailIf(version < 18)
		body.Int64()
	}
}
