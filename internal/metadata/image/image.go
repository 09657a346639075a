// Package image represents the cluster's metadata at one offset of the metadata log, as an immutable value that any
// goroutine may hold and read without locks. A handler that builds a large Metadata response, for example, sees one
// consistent state throughout, and does not delay the leader changes that are applied meanwhile.
//
// An Image is a pure function of the log. Apply takes an image and the records that follow it, and
// returns the next image and a Delta of the changes. The old image is unchanged. All maps are
// persistent trees (tree.go) that share their unchanged nodes, so a change costs O(log n), and
// keeping an old image costs only the memory of the differences. Apply is the only way to change
// metadata: the controller computes records from an image, the quorum commits them, and every node
// replays them here.
//
//	records ──Apply──▶ Image ──accessors──▶ controller, link, broker, api, console
//	                   Delta ─────────────▶ what to open, close, reload
//	Image ──Records──▶ a snapshot; applied to Empty it gives an equal image
//
// Apply follows the replay rules of Kafka's controller and brokers:
//
//   - It is atomic: a record that is inconsistent with the image fails the whole call. That is
//     never a user error; it means that the log and its reader disagree.
//   - INV-IMAGE-1: replaying Records() into Empty() produces an equal image.
//   - INV-IMAGE-2: a metadata transaction (KIP-868) is invisible until its EndTransactionRecord,
//     and then appears in a single Delta.
//   - INV-IMAGE-3: the index used by PartitionsOn contains exactly the replicas of all partitions.
//   - INV-IMAGE-4: deleting a topic deletes its configs.
//
// Concurrency: Images and the values that their accessors return, including slices and maps, are
// safe for concurrent reads and must never be modified. Apply only reads its receiver, and retains
// the records passed to it.
package image

import (
	"bytes"
	"cmp"
	"iter"
	"maps"
	"slices"
	"strconv"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
)

// An Image is the cluster's metadata after one record of the log. It is
// immutable.
type Image struct {
	offset model.Offset
	epoch  model.Epoch

	brokers     tree[model.NodeID, *Broker]
	controllers tree[model.NodeID, *Controller]

	topics    tree[model.UUID, *Topic]     // the only tree that holds topics; the others are indexes
	names     tree[string, model.UUID]     // topic name → id
	colliders tree[nameKey, struct{}]      // topic names with '.' or '_', by CollisionKey
	onNode    tree[model.NodeID, replicas] // broker → the partitions that it holds

	configs  tree[ConfigResource, map[string]string] // never contains an empty map
	features tree[string, int16]                     // never contains a feature at level 0
	nextPID  int64                                   // first unallocated producer ID

	// The following fields hold their entries as metadata records, in the form used in snapshots.
	acls   tree[model.UUID, *record.AccessControlEntryRecord]
	scram  tree[scramKey, *record.UserScramCredentialRecord]
	quotas tree[quotaKey, *record.ClientQuotaRecord]
	tokens tree[string, *record.DelegationTokenRecord]

	txn *txn // the open metadata transaction, nil if none
}

// replicas is the set of partitions that have a replica on a broker.
type replicas = tree[model.TopicIDPartition, struct{}]

// A nameKey orders topic names so that colliding names are adjacent.
type nameKey struct{ key, name string }

func cmpName(a, b nameKey) int {
	return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.name, b.name))
}

func cmpUUID(a, b model.UUID) int { return bytes.Compare(a[:], b[:]) }

// cmpPartition orders the index used by PartitionsOn. It accounts for most of the cost of loading
// an image.
func cmpPartition(a, b model.TopicIDPartition) int {
	if a.ID != b.ID {
		return bytes.Compare(a.ID[:], b.ID[:])
	}
	return cmp.Compare(a.Partition, b.Partition)
}

// Empty returns the image before the first record: offset -1.
func Empty() *Image {
	return &Image{
		offset:      model.NoOffset,
		epoch:       model.NoEpoch,
		brokers:     newTree[model.NodeID, *Broker](cmp.Compare),
		controllers: newTree[model.NodeID, *Controller](cmp.Compare),
		topics:      newTree[model.UUID, *Topic](cmpUUID),
		names:       newTree[string, model.UUID](cmp.Compare),
		colliders:   newTree[nameKey, struct{}](cmpName),
		onNode:      newTree[model.NodeID, replicas](cmp.Compare),
		configs:     newTree[ConfigResource, map[string]string](cmpResource),
		features:    newTree[string, int16](cmp.Compare),
		acls:        newTree[model.UUID, *record.AccessControlEntryRecord](cmpUUID),
		scram:       newTree[scramKey, *record.UserScramCredentialRecord](cmpScram),
		quotas:      newTree[quotaKey, *record.ClientQuotaRecord](cmpQuota),
		tokens:      newTree[string, *record.DelegationTokenRecord](cmp.Compare),
	}
}

// Offset returns the offset of the last record passed to Apply, even if an open transaction still hides that record. It
// returns -1 for the empty image.
func (i *Image) Offset() model.Offset { return i.offset }

// Epoch returns the epoch of the last applied record, or -1 for the empty image.
func (i *Image) Epoch() model.Epoch { return i.epoch }

// At returns the same metadata at another offset and epoch. It is used to skip records that are not
// metadata, such as the quorum's control records.
func (i *Image) At(offset model.Offset, epoch model.Epoch) *Image {
	next := *i
	next.offset = offset
	next.epoch = epoch
	return &next
}

// InTransaction reports whether a metadata transaction is open.
func (i *Image) InTransaction() bool { return i.txn != nil }

// Broker returns a registered broker.
func (i *Image) Broker(id model.NodeID) (*Broker, bool) { return get(i.brokers, id) }

// Brokers yields the registered brokers by id, fenced ones included.
func (i *Image) Brokers() iter.Seq[*Broker] { return values(i.brokers) }

// NumBrokers counts the registered brokers, fenced ones included.
func (i *Image) NumBrokers() int { return size(i.brokers) }

// Controller returns a registered controller.
func (i *Image) Controller(id model.NodeID) (*Controller, bool) { return get(i.controllers, id) }

// Controllers yields the registered controllers by id.
func (i *Image) Controllers() iter.Seq[*Controller] { return values(i.controllers) }

// Topic returns the topic with the given name.
func (i *Image) Topic(name string) (*Topic, bool) {
	id, ok := get(i.names, name)
	if !ok {
		return nil, false
	}
	return get(i.topics, id)
}

// TopicByID returns the topic with the given ID.
func (i *Image) TopicByID(id model.UUID) (*Topic, bool) { return get(i.topics, id) }

// Topics yields all topics by name.
func (i *Image) Topics() iter.Seq[*Topic] { return i.TopicsFrom("") }

// TopicsFrom yields the topics in name order, starting at the given name.
func (i *Image) TopicsFrom(name string) iter.Seq[*Topic] {
	return func(yield func(*Topic) bool) {
		for _, id := range entriesFrom(i.names, name) {
			if t, ok := get(i.topics, id); ok && !yield(t) {
				return
			}
		}
	}
}

// NumTopics counts the topics.
func (i *Image) NumTopics() int { return size(i.topics) }

// CollidingTopic returns an existing topic whose name differs from name only in '.' and '_'. The
// two topics would have the same metric names.
func (i *Image) CollidingTopic(name string) (string, bool) {
	key := model.CollisionKey(name)
	for k := range entriesFrom(i.colliders, nameKey{key: key}) {
		if k.key != key {
			break
		}
		if k.name != name {
			return k.name, true
		}
	}
	return "", false
}

// PartitionsOn yields the partitions that have a replica on a broker, by topic
// id and number. It costs O(partitions on that broker).
func (i *Image) PartitionsOn(id model.NodeID) iter.Seq2[model.TopicIDPartition, *Partition] {
	return func(yield func(model.TopicIDPartition, *Partition) bool) {
		held, ok := get(i.onNode, id)
		if !ok {
			return
		}
		var t *Topic // cached, because the partitions are ordered by topic
		for tp := range entries(held) {
			if t == nil || t.ID != tp.ID {
				t, _ = get(i.topics, tp.ID)
			}
			if p, ok := t.Partition(tp.Partition); ok && !yield(tp, p) {
				return
			}
		}
	}
}

// NumPartitionsOn counts the replicas on a broker.
func (i *Image) NumPartitionsOn(id model.NodeID) int {
	held, _ := get(i.onNode, id)
	return size(held)
}

// Config returns the configs set on a resource, or nil if there are none. The map is shared and
// must not be modified.
func (i *Image) Config(r ConfigResource) map[string]string {
	m, _ := get(i.configs, r)
	return m
}

// BrokerConfigs returns the cluster-wide broker configs, and the configs set for broker id alone.
func (i *Image) BrokerConfigs(id model.NodeID) (all, own map[string]string) {
	return i.Config(ConfigResource{Type: BrokerConfig}), i.Config(ConfigResource{
		Type: BrokerConfig,
		Name: strconv.Itoa(int(id)),
	})
}

// Configs yields all resources that have configs set, by type and name.
func (i *Image) Configs() iter.Seq2[ConfigResource, map[string]string] { return entries(i.configs) }

// TouchesConfigKey reports whether a resource that has a key, or had it in an earlier image, has changed since. Like
// ACLsSince, it skips the entries that the images share.
func (i *Image) TouchesConfigKey(earlier *Image, key string) bool {
	added, removed := difference(i.configs, earlier.configs, maps.Equal)
	return slices.ContainsFunc(append(added, removed...), func(configs map[string]string) bool {
		_, has := configs[key]
		return has
	})
}

// Feature returns the finalized level of a feature, or 0 if it is disabled.
func (i *Image) Feature(name string) int16 {
	level, _ := get(i.features, name)
	return level
}

// Features yields the enabled finalized features, by name.
func (i *Image) Features() iter.Seq2[string, int16] { return entries(i.features) }

// NextProducerID returns the first producer ID not yet allocated to a broker.
func (i *Image) NextProducerID() int64 { return i.nextPID }

// ACLs yields the access control entries by id.
func (i *Image) ACLs() iter.Seq[*record.AccessControlEntryRecord] { return values(i.acls) }

// ACL returns the access control entry with the given ID.
func (i *Image) ACL(id model.UUID) (*record.AccessControlEntryRecord, bool) { return get(i.acls, id) }

// SameACLs reports, in constant time, whether no ACL record was applied between two images. It may
// return false for images with equal ACLs.
func (i *Image) SameACLs(other *Image) bool { return i.acls.root == other.acls.root }

// ACLsSince returns the ACLs added and removed since an earlier image. For images of the same log
// it skips the entries that they share, so it costs little more than the changes.
func (i *Image) ACLsSince(earlier *Image) (added, removed []*record.AccessControlEntryRecord) {
	return difference(i.acls, earlier.acls, func(a, b *record.AccessControlEntryRecord) bool { return a == b })
}

// ScramUsers yields the SCRAM credentials by user and mechanism.
func (i *Image) ScramUsers() iter.Seq[*record.UserScramCredentialRecord] { return values(i.scram) }

// ScramUser returns a user's credential for a mechanism: 1 SCRAM-SHA-256, 2
// SCRAM-SHA-512.
func (i *Image) ScramUser(name string, mechanism int8) (*record.UserScramCredentialRecord, bool) {
	return get(i.scram, scramKey{name, mechanism})
}

// CredentialsOf returns a user's SCRAM credentials.
func (i *Image) CredentialsOf(name string) (all []*record.UserScramCredentialRecord) {
	for _, mechanism := range []int8{1, 2} {
		if r, ok := i.ScramUser(name, mechanism); ok {
			all = append(all, r)
		}
	}
	return all
}

// SameQuotas reports whether no quota record was applied between two images.
func (i *Image) SameQuotas(o *Image) bool { return i.quotas.root == o.quotas.root }

// Quotas yields the client quotas, one record for each limit.
func (i *Image) Quotas() iter.Seq[*record.ClientQuotaRecord] { return values(i.quotas) }

// Tokens yields the delegation tokens by id.
func (i *Image) Tokens() iter.Seq[*record.DelegationTokenRecord] { return values(i.tokens) }

// NumTokens returns the number of delegation tokens.
func (i *Image) NumTokens() int { return size(i.tokens) }

// Token returns the delegation token with the given ID.
func (i *Image) Token(id string) (*record.DelegationTokenRecord, bool) { return get(i.tokens, id) }

func values[K, V any](t tree[K, V]) iter.Seq[V] {
	return func(yield func(V) bool) {
		for _, v := range entries(t) {
			if !yield(v) {
				return
			}
		}
	}
}

// A ConfigResource identifies a topic, broker or other resource that has configs.
type ConfigResource struct {
	Type int8   // one of the constants below
	Name string // for brokers the id in decimal, or "" for all brokers
}

// Record returns the record that sets a config of the resource, or removes it if value is nil.
func (r ConfigResource) Record(key string, value *string) *record.ConfigRecord {
	return &record.ConfigRecord{ResourceType: r.Type, ResourceName: r.Name, Name: key, Value: value}
}

// Types of ConfigResource, with the values of Kafka's protocol.
const (
	TopicConfig         int8 = 2
	BrokerConfig        int8 = 4
	ClientMetricsConfig int8 = 16
	GroupConfig         int8 = 32
)

func cmpResource(a, b ConfigResource) int {
	return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Name, b.Name))
}

type scramKey struct {
	name      string
	mechanism int8
}

func cmpScram(a, b scramKey) int {
	return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.mechanism, b.mechanism))
}

// A quotaKey identifies one quota of one entity.
type quotaKey struct{ entity, key string }

func cmpQuota(a, b quotaKey) int {
	return cmp.Or(cmp.Compare(a.entity, b.entity), cmp.Compare(a.key, b.key))
}

// quotaKeyOf returns the key of a record whose entity parts are sorted. Length prefixes keep the
// encoding unambiguous, and '-' encodes a type's default entity.
func quotaKeyOf(r *record.ClientQuotaRecord) quotaKey {
	var b []byte
	for _, part := range r.Entity {
		b = appendPart(b, part.EntityType)
		if part.EntityName != nil {
			b = appendPart(b, *part.EntityName)
		} else {
			b = append(b, '-')
		}
	}
	return quotaKey{string(b), r.Key}
}

// appendPart appends a length-prefixed string.
func appendPart(b []byte, s string) []byte {
	b = strconv.AppendInt(b, int64(len(s)), 10)
	return append(append(b, ':'), s...)
}

// PseudoTopic returns the resource of a kind whose name has no suffix.
func PseudoTopic(kind pseudotopic.Kind) ConfigResource { return PseudoTopicFor(kind, "") }

// PseudoTopicFor returns the resource of a kind for a topic ID, a principal or a standby, as the kind's row specifies.
func PseudoTopicFor(kind pseudotopic.Kind, suffix string) ConfigResource {
	return ConfigResource{Type: TopicConfig, Name: kind.Row().Prefix + suffix}
}

// ResourceOf returns the resource that a record configures.
func ResourceOf(r *record.ConfigRecord) ConfigResource {
	return ConfigResource{Type: r.ResourceType, Name: r.ResourceName}
}

// Kind returns the kind of a pseudo-topic, or pseudotopic.None for any other resource.
func (r ConfigResource) Kind() pseudotopic.Kind {
	if r.Type != TopicConfig {
		return pseudotopic.None
	}
	return pseudotopic.Classify(r.Name)
}

// TopicID returns the ID in the name of a pseudo-topic of the given kind. ok is false for any other resource.
func (r ConfigResource) TopicID(kind pseudotopic.Kind) (id model.UUID, ok bool) {
	if r.Type != TopicConfig {
		return id, false
	}
	return kind.TopicID(r.Name)
}
