package broker

import (
	"bytes"
	"context"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/image"
)

// Say a replica of a compacted topic has k=1 and goes down. The others get a tombstone for k, and remove it after
// delete.retention.ms. The returning replica would never see the tombstone, and k would be back once that replica
// leads. A transaction marker can be missed in the same way.
//
// So before a replica removes tombstones and markers, it asks all other replicas for their cleaned offset, up to which
// they have compacted (see storage.Replicas). Leaders and followers do the same, and nothing is stored or cached, so
// elections and restarts need no handling. If any replica does not respond, the compaction keeps all tombstones and
// markers, and removes only the records that were replaced.

// cleanedTimeout is how long a compaction waits for the other replicas to respond.
const cleanedTimeout = 2 * time.Second

// otherReplicas implements storage.Replicas for a partition.
type otherReplicas struct {
	b *Broker
	p *Partition
}

// CleanedOffset implements storage.Replicas. It returns the lowest cleaned offset of the other replicas, or
// model.NoOffset if that is unknown.
func (o otherReplicas) CleanedOffset(ctx context.Context) model.Offset {
	img := o.b.Image()
	role := o.p.Role()
	var ask []model.NodeID
	for _, id := range role.Replicas {
		switch {
		case id == o.p.self:
		case !o.b.peers.serves(id):
			return model.NoOffset
		case coordinatesCompaction(img, id):
			ask = append(ask, id)
		// This broker cannot be asked, so only its membership in the ISR shows that it has the tombstones.
		case !contains(role.ISR, id):
			return model.NoOffset
		}
	}
	ctx, cancel := context.WithTimeout(ctx, cleanedTimeout)
	defer cancel()
	// The responses are not simultaneous. After one replica has responded, it may lose its disk and
	// copy old records from another, which compacts them before it responds. A second round sees that.
	first := o.lowestCleaned(ctx, ask, role)
	if first == model.NoOffset {
		return first
	}
	return min(first, o.lowestCleaned(ctx, ask, role))
}

// lowestCleaned returns the lowest cleaned offset of the given replicas, or model.NoOffset unless
// all of them report one.
func (o otherReplicas) lowestCleaned(ctx context.Context, ids []model.NodeID, role *replica.Role) model.Offset {
	offsets := make(chan model.Offset, len(ids))
	for _, id := range ids {
		o.b.peers.do(id, o.p.cleanedRequest(role), func(resp kmsg.Response, err error) {
			if err != nil {
				offsets <- model.NoOffset
				return
			}
			offsets <- cleanedOffsetOf(resp.(*kmsg.OffsetForLeaderEpochResponse))
		})
	}
	lowest := model.Offset(math.MaxInt64)
	for range ids {
		select {
		case offset := <-offsets:
			lowest = min(lowest, offset)
		case <-ctx.Done():
			return model.NoOffset
		}
	}
	return lowest
}

// Held implements storage.Replicas. It records how many expired tombstones and markers a compaction has kept, and warns
// when a partition starts to keep them for absent replicas.
func (o otherReplicas) Held(records int64) {
	before := o.p.heldTombstones.Swap(records)
	if absent := o.p.Role().Absent(); records > 0 && before == 0 && len(absent) > 0 {
		o.b.cfg.Log.Warn("compaction keeps expired tombstones and transaction markers until all replicas are back; "+
			"start their brokers, or reassign the partition",
			"partition", o.p.Name().String(), "absent", absent, "records", records)
	}
}

// coordinatesCompaction reports whether a broker keeps tombstones for other replicas, and reports its cleaned offsets.
// Apache Kafka does neither.
func coordinatesCompaction(img *image.Image, id model.NodeID) bool {
	return img.BrokerHas(id, feature.Compaction)
}

// cleanedQuery returns the value of ottlatag.CleanedOffset in a request: the topic ID and the partition epoch. A
// replica responds only if it has the same ID and epoch, so a broker with stale metadata cannot overlook a replica that
// has been added.
func (p *Partition) cleanedQuery(role *replica.Role) []byte {
	return binary.BigEndian.AppendUint32(slices.Clone(p.Topic.ID[:]), uint32(role.Version))
}

// taggedEpochVersion is the first version of OffsetForLeaderEpoch with tagged fields.
const taggedEpochVersion = 4

// cleanedRequest returns the query for a cleaned offset, which travels in a tagged field of OffsetForLeaderEpoch.
func (p *Partition) cleanedRequest(role *replica.Role) kmsg.Request {
	part := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
	part.Partition = p.Index
	part.CurrentLeaderEpoch = int32(role.Epoch)
	part.LeaderEpoch = int32(role.Epoch)
	part.UnknownTags.Set(ottlatag.CleanedOffset, p.cleanedQuery(role))
	topic := kmsg.NewOffsetForLeaderEpochRequestTopic()
	topic.Topic = p.Topic.Name
	topic.Partitions = append(topic.Partitions, part)
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.SetVersion(taggedEpochVersion)
	req.ReplicaID = int32(p.self)
	req.Topics = append(req.Topics, topic)
	return req
}

// ReportCleanedOffset adds the replica's cleaned offset to the tags of a response, and reports
// whether it did. It does so only if the tags of the request ask for it.
func (p *Partition) ReportCleanedOffset(request, response *kmsg.Tags) bool {
	query := cleanedTag(request)
	role := p.Role()
	log := p.Log()
	if query == nil || log == nil || role.Dead != nil || !bytes.Equal(query, p.cleanedQuery(role)) {
		return false
	}
	response.Set(ottlatag.CleanedOffset, binary.BigEndian.AppendUint64(nil, uint64(log.CleanedOffset())))
	return true
}

// cleanedOffsetOf returns the offset that ReportCleanedOffset added, or model.NoOffset.
func cleanedOffsetOf(resp *kmsg.OffsetForLeaderEpochResponse) model.Offset {
	const offsetSize = 8
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return model.NoOffset
	}
	value := cleanedTag(&resp.Topics[0].Partitions[0].UnknownTags)
	if len(value) != offsetSize {
		return model.NoOffset
	}
	return model.Offset(binary.BigEndian.Uint64(value))
}

// cleanedTag returns the value of ottlatag.CleanedOffset, or nil.
func cleanedTag(tags *kmsg.Tags) (value []byte) {
	tags.Each(func(tag uint32, v []byte) {
		if tag == ottlatag.CleanedOffset {
			value = v
		}
	})
	return value
}

// HeldTombstones describes a partition that grows because it keeps expired tombstones and
// transaction markers for replicas outside the ISR.
type HeldTombstones struct {
	Partition model.TopicPartition
	Records   int64 // as of the last compaction
	Absent    []model.NodeID
}

// HeldTombstones lists the partitions led by this node that keep tombstones for absent replicas. It
// does not block.
func (b *Broker) HeldTombstones() []HeldTombstones {
	var held []HeldTombstones
	for p := range b.partitions {
		records := p.heldTombstones.Load()
		role := p.Role()
		if records == 0 || !role.Leading || !p.Topic.Settings().Compact {
			continue
		}
		if absent := role.Absent(); len(absent) > 0 {
			held = append(held, HeldTombstones{Partition: p.Name(), Records: records, Absent: absent})
		}
	}
	return held
}

// heldTombstoneCount is the value of the metric ottla_log_held_tombstones.
func (b *Broker) heldTombstoneCount() float64 {
	records := int64(0)
	for _, h := range b.HeldTombstones() {
		records += h.Records
	}
	return float64(records)
}
