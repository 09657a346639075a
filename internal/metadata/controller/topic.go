package controller

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// This file handles CreateTopics, DeleteTopics and CreatePartitions. Each topic in a request succeeds or fails by
// itself, so a topic's records are added only after all of its checks have passed.
//
// The image does not change while a request is handled. If one request creates both "a.b" and "a_b", whose metric names
// would collide, or deletes a topic once by name and once by ID, the image cannot reveal the conflict. The handlers
// therefore also check the items of a request against each other.

// creation is the state of one CreateTopics request. Each topic succeeds or fails individually, and
// is checked against the names of the topics before it.
type creation struct {
	c   *Controller
	env Env
	// ofMirrors is set if the topics are a standby's copies of topics in another cluster (mirror_topic.go).
	ofMirrors bool
	// taken maps the collision keys of this request's new topics to their names.
	taken map[string]string
	recs  []record.Metadata
	place *placer
	limit requestQuota
}

// createTopics handles CreateTopics v2-7.
func (c *Controller) createTopics(env Env, req *kmsg.CreateTopicsRequest, requester Requester) Result {
	resp := kmsg.NewPtrCreateTopicsResponse()
	t := &creation{
		c:     c,
		env:   env,
		taken: map[string]string{},
		limit: c.mutations.forRequest(env, requester, req.Version >= 6),
	}
	tooMany := c.tooManyPartitions(req)
	for want, n := range Distinct(req.Topics, func(t *kmsg.CreateTopicsRequestTopic) string { return t.Topic }) {
		var rt kmsg.CreateTopicsResponseTopic
		var e *apiError
		switch {
		case n > 1:
			e = reject(kerr.InvalidRequest, "Duplicate topic name.")
		case tooMany:
			e = reject(kerr.PolicyViolation, "Excessively large number of partitions per request.")
		default:
			rt, e = t.topic(want, model.ZeroUUID)
		}
		if e != nil {
			rt = kmsg.NewCreateTopicsResponseTopic()
			rt.Configs = []kmsg.CreateTopicsResponseTopicConfig{} // null would mean that the client may not describe the configs
			rt.ErrorCode = e.code
			rt.ErrorMessage = text(e.text)
		}
		rt.Topic = want.Topic
		resp.Topics = append(resp.Topics, rt)
	}
	if req.ValidateOnly {
		t.recs = nil
	}
	resp.ThrottleMillis = t.limit.millis()
	return Result{Records: t.recs, Response: resp}
}

// tooManyPartitions reports whether a request creates more than MaxPartitions partitions.
func (c *Controller) tooManyPartitions(req *kmsg.CreateTopicsRequest) bool {
	var total int64
	for i := range req.Topics {
		n := int64(len(req.Topics[i].ReplicaAssignment))
		if n == 0 {
			n = int64(req.Topics[i].NumPartitions)
		}
		if n == -1 {
			n = int64(c.cfg.NumPartitions)
		}
		total += max(n, 0)
	}
	return total > MaxPartitions
}

// topic validates one topic and appends its topic, config and partition records. If id is zero, the topic gets a random
// ID.
func (t *creation) topic(
	want *kmsg.CreateTopicsRequestTopic, id model.UUID,
) (kmsg.CreateTopicsResponseTopic, *apiError) {
	resp := kmsg.NewCreateTopicsResponseTopic()
	if e := t.checkName(want.Topic); e != nil {
		return resp, e
	}
	configs, recs, e := t.c.newTopicConfigs(t.env.Image, want, t.ofMirrors)
	if e != nil {
		return resp, e
	}
	gaps, e := requestedGaps(want)
	if e != nil {
		return resp, e
	}
	assigned, e := t.assignments(want)
	if e != nil {
		return resp, e
	}
	if e := t.c.checkRecreation(t.env, want.Topic, model.ZeroUUID); e != nil {
		return resp, e
	}
	// Charge the quota last, so that a rejected topic costs the client nothing.
	if e := t.limit.charge(len(assigned)); e != nil {
		return resp, e
	}
	if id == model.ZeroUUID {
		id = unusedTopicID(t.env)
	}
	topic := record.NewTopicRecord()
	topic.Name = want.Topic
	topic.TopicID = id
	t.recs = append(t.recs, gaps.Records(id)...) // first, so that no broker sees the topic without them
	t.recs = append(append(t.recs, topic), recs...)
	for p, replicas := range assigned {
		t.recs = append(t.recs, newPartition(t.env.Image, id, int32(p), replicas))
	}
	// Pin manually assigned partitions, so that the balancer leaves them where the client put them.
	t.recs = append(t.recs, pinRecords(id, 0, len(want.ReplicaAssignment))...)
	if t.c.isElastic(want) {
		t.recs = append(t.recs, balance.ElasticRecord(id, true))
	}
	t.taken[model.CollisionKey(want.Topic)] = want.Topic

	resp.TopicID = id
	resp.NumPartitions = int32(len(assigned))
	resp.ReplicationFactor = int16(len(assigned[0]))
	if f := t.c.cfg.Configs.Topic; f != nil {
		resp.Configs = f(t.env.Image, configs, len(assigned[0]))
	}
	return resp, nil
}

func unusedTopicID(env Env) model.UUID {
	for {
		id := model.RandomUUID(env.Rand.Uint64)
		if _, clash := env.Image.TopicByID(id); !clash {
			return id
		}
	}
}

func (t *creation) checkName(name string) *apiError {
	if name == model.MetadataTopic {
		return reject(kerr.InvalidRequest, "Creation of internal topic %s is prohibited.", name)
	}
	if err := model.CheckTopicName(name); err != nil {
		return reject(kerr.InvalidTopicException, "%s", model.TopicNameReply(name))
	}
	if _, ok := t.env.Image.Topic(name); ok {
		return reject(kerr.TopicAlreadyExists, "Topic '%s' already exists.", name)
	}
	other, ok := t.env.Image.CollidingTopic(name)
	if !ok {
		other, ok = t.taken[model.CollisionKey(name)]
	}
	if ok {
		return reject(kerr.InvalidTopicException, "Topic '%s' collides with existing topic: %s", name, other)
	}
	return nil
}

// assignments returns the replicas of each partition, from the request or from the placer.
func (t *creation) assignments(want *kmsg.CreateTopicsRequestTopic) ([][]model.NodeID, *apiError) {
	if len(want.ReplicaAssignment) > 0 {
		return t.manual(want)
	}
	n := want.NumPartitions
	rf := want.ReplicationFactor
	if rf < -1 || rf == 0 {
		return nil, reject(kerr.InvalidReplicationFactor,
			"Replication factor must be larger than 0, or -1 to use the default value.")
	}
	if n < -1 || n == 0 {
		return nil, reject(kerr.InvalidPartitions, "Number of partitions was set to an invalid non-positive value.")
	}
	if n == -1 {
		n = t.c.cfg.NumPartitions
	}
	if t.place == nil {
		t.place = newPlacer(t.env.Image, t.env.Rand)
	}
	if t.c.isElastic(want) {
		rf = int16(ElasticFactor(t.env.Image))
	} else if rf == -1 {
		rf = t.c.cfg.ReplicationFactor
	}
	if err := t.place.check(int(rf)); err != nil {
		return nil, reject(kerr.InvalidReplicationFactor, "Unable to replicate the partition %d time(s): %v", rf, err)
	}
	out := make([][]model.NodeID, n)
	for i := range out {
		out[i] = t.place.place(int(rf))
	}
	return out, nil
}

// manual validates the replica assignment in a request, and returns it in partition order.
func (t *creation) manual(want *kmsg.CreateTopicsRequestTopic) ([][]model.NodeID, *apiError) {
	if want.ReplicationFactor != -1 {
		return nil, reject(kerr.InvalidRequest,
			"A manual partition assignment was specified, but replication factor was not set to -1.")
	}
	if want.NumPartitions != -1 {
		return nil, reject(kerr.InvalidRequest,
			"A manual partition assignment was specified, but numPartitions was not set to -1.")
	}
	// The partitions may be listed in any order. Sorting exposes duplicates and missing numbers.
	list := slices.Clone(want.ReplicaAssignment)
	slices.SortStableFunc(list, func(a, b kmsg.CreateTopicsRequestTopicReplicaAssignment) int {
		return cmp.Compare(a.Partition, b.Partition)
	})
	out := make([][]model.NodeID, len(list))
	for i, a := range list {
		if i > 0 && a.Partition == list[i-1].Partition {
			return nil, reject(kerr.InvalidReplicaAssignment,
				"Found multiple manual partition assignments for partition %d", a.Partition)
		}
		if a.Partition != int32(i) {
			return nil, reject(kerr.InvalidReplicaAssignment,
				"partitions should be a consecutive 0-based integer sequence")
		}
		out[i] = nodes(a.Replicas)
		if e := checkAssignment(t.env.Image, a.Partition, out[i], len(out[0])); e != nil {
			return nil, e
		}
	}
	return out, nil
}

// checkAssignment validates a manual replica assignment for a new partition. Unlike Apache Kafka, it accepts a broker
// whose log directories are all cordoned.
func checkAssignment(img *image.Image, id int32, replicas []model.NodeID, rf int) *apiError {
	if len(replicas) == 0 {
		return reject(kerr.InvalidReplicaAssignment, "The manual partition assignment includes an empty replica list.")
	}
	anyActive := false
	for i, r := range replicas {
		if slices.Contains(replicas[:i], r) {
			return reject(kerr.InvalidReplicaAssignment,
				"The manual partition assignment includes the broker %d more than once.", r)
		}
		if _, ok := img.Broker(r); !ok {
			return reject(kerr.InvalidReplicaAssignment,
				"The manual partition assignment includes broker %d, but no such broker is registered.", r)
		}
		anyActive = anyActive || active(img, r)
	}
	if len(replicas) != rf {
		return reject(kerr.InvalidReplicaAssignment,
			"The manual partition assignment includes a partition with %d replica(s), "+
				"but this is not consistent with previous partitions, which have %d replica(s).", len(replicas), rf)
	}
	// Fenced brokers may get replicas, but the new partition needs one active broker as its leader.
	if !anyActive {
		return reject(kerr.InvalidReplicaAssignment,
			"All brokers specified in the manual partition assignment for partition %d are fenced or in controlled shutdown.",
			id)
	}
	return nil
}

// newPartition returns the record of a new, empty partition. Every active replica is in the ISR,
// and the first of them is the leader.
func newPartition(img *image.Image, topic model.UUID, id int32, replicas []model.NodeID) *record.PartitionRecord {
	r := record.NewPartitionRecord()
	r.PartitionID = id
	r.TopicID = topic
	r.Replicas = ids(replicas)
	r.ISR = []int32{}
	r.RemovingReplicas = []int32{}
	r.AddingReplicas = []int32{}
	for _, n := range replicas {
		if active(img, n) {
			r.ISR = append(r.ISR, int32(n))
		}
		r.Directories = append(r.Directories, defaultDir(img, n))
	}
	r.Leader = r.ISR[0]
	r.LeaderEpoch = 0
	r.PartitionEpoch = 0
	return r
}

// newTopicConfigs validates the configs of a new topic and returns them as a map and as records in
// request order. For a duplicate key the last value wins.
func (c *Controller) newTopicConfigs(
	img *image.Image, want *kmsg.CreateTopicsRequestTopic, mirrored bool,
) (map[string]string, []record.Metadata, *apiError) {
	configs := make(map[string]string, len(want.Configs))
	var keys []string
	for _, k := range want.Configs {
		if k.Value == nil {
			return nil, nil, reject(kerr.InvalidConfig, "Null value not supported for topic configs: %s", k.Name)
		}
		if e := tooLong(*k.Value); e != nil {
			return nil, nil, e
		}
		// These keys are not stored as topic configs; see requestedGaps.
		if gap.IsKey(k.Name) {
			continue
		}
		if f := c.cfg.Configs.CheckTopic; f != nil {
			if err := f(k.Name, *k.Value); err != nil {
				return nil, nil, reject(kerr.InvalidConfig, "%s", reply(err))
			}
		}
		if _, twice := configs[k.Name]; !twice {
			keys = append(keys, k.Name)
		}
		configs[k.Name] = *k.Value
	}
	if e := c.checkTopicChange(img, want.Topic, mirrored, nil, configs); e != nil {
		return nil, nil, e
	}
	res := image.ConfigResource{Type: image.TopicConfig, Name: want.Topic}
	var recs []record.Metadata
	for _, k := range keys {
		recs = append(recs, configRecord(res, k, configs[k]))
	}
	return configs, clearELR(img, recs), nil
}

// maxGapEnd limits the end of a requested gap. A later restore continues every partition beyond the cluster's highest
// offset, so one huge gap would use up the offsets of all topics.
const maxGapEnd int64 = 1 << 53

// requestedGaps returns the gaps of a topic that a restore creates. A gap is a range of offsets that the restore skips
// (package gap), and the request carries it as a config. newTopicConfigs has already rejected null values.
func requestedGaps(want *kmsg.CreateTopicsRequestTopic) (gap.Topic, *apiError) {
	gaps := gap.Topic{}
	for _, k := range want.Configs {
		if !gap.IsKey(k.Name) {
			continue
		}
		if err := gaps.Set(k.Name, *k.Value); err != nil {
			return nil, reject(kerr.InvalidConfig, "%v", err)
		}
	}
	for partition, list := range gaps {
		if end := list[len(list)-1].End; end > maxGapEnd {
			return nil, reject(kerr.InvalidConfig, "a gap of partition %d ends at offset %d, above the limit of %d",
				partition, end, maxGapEnd)
		}
	}
	return gaps, nil
}

// deleteTopics handles DeleteTopics v1-6.
func (c *Controller) deleteTopics(env Env, req *kmsg.DeleteTopicsRequest, requester Requester) Result {
	resp := kmsg.NewPtrDeleteTopicsResponse()
	limit := c.mutations.forRequest(env, requester, req.Version >= 5)
	list := req.Topics
	if req.Version < 6 {
		list = make([]kmsg.DeleteTopicsRequestTopic, len(req.TopicNames))
		for i := range req.TopicNames {
			list[i].Topic = &req.TopicNames[i]
		}
	}
	var recs []record.Metadata
	var deleted []*image.Topic
	c.forgetDeletions(env)
	mirrors := mirror.NewEdit(env.Image)
	count := countDeletions(env.Image, list)
	for _, want := range list {
		rt := kmsg.NewDeleteTopicsResponseTopic()
		rt.Topic = want.Topic
		rt.TopicID = want.TopicID
		key := deletionOf(env.Image, want)
		n := count[key]
		if n == (mentions{}) {
			continue // a duplicate that already has a result
		}
		count[key] = mentions{}
		t, e := c.deletable(env.Image, req.Version, want)
		if e == nil && n.names+n.ids == 1 {
			e = limit.charge(t.NumPartitions())
		}
		switch {
		case n.names+n.ids > 1: // duplicates are rejected
			if n.ids > 0 {
				rt.TopicID = key.id
			}
			rt.ErrorCode = kerr.InvalidRequest.Code
			rt.ErrorMessage = text("Duplicate topic.")
		case e != nil:
			rt.ErrorCode = e.code
			rt.ErrorMessage = text(e.text)
		default:
			r := record.NewRemoveTopicRecord()
			r.TopicID = t.ID
			// The entry that allows an undelete goes first. A broker that saw the deletion without it would erase the
			// logs.
			recs = append(recs, c.keepDeleted(env, t, 0)...)
			deleted = append(deleted, t)
			recs = append(recs, r)
			forgetMirror(env.Image, mirrors, t)
			rt.Topic = &t.Name
			rt.TopicID = t.ID
		}
		resp.Topics = append(resp.Topics, rt)
	}
	resp.ThrottleMillis = limit.millis()
	recs = append(recs, mirrors.Records()...)
	c.noteDeletions(env, deleted, recs)
	return Result{Records: recs, Response: resp}
}

// deletion identifies the target of a DeleteTopics entry: the ID of an existing topic, or else the
// name and ID as requested.
type deletion struct {
	id   model.UUID
	name string
}

func deletionOf(img *image.Image, want kmsg.DeleteTopicsRequestTopic) deletion {
	d := deletion{id: want.TopicID}
	if want.Topic == nil {
		return d
	}
	if t, ok := img.Topic(*want.Topic); ok && d.id == model.ZeroUUID {
		return deletion{id: t.ID}
	}
	d.name = *want.Topic
	return d
}

// mentions counts how often a request lists the same deletion, by name and by ID.
type mentions struct{ names, ids int }

func countDeletions(img *image.Image, list []kmsg.DeleteTopicsRequestTopic) map[deletion]mentions {
	count := make(map[deletion]mentions, len(list))
	for _, want := range list {
		d := deletionOf(img, want)
		m := count[d]
		if want.Topic != nil {
			m.names++
		} else {
			m.ids++
		}
		count[d] = m
	}
	return count
}

// deletable returns the topic that a DeleteTopics entry names, or the reason why it cannot be deleted.
func (c *Controller) deletable(
	img *image.Image, version int16, want kmsg.DeleteTopicsRequestTopic,
) (*image.Topic, *apiError) {
	if c.cfg.TopicDeletionOff {
		if version < 3 {
			return nil, reject(kerr.InvalidRequest, "Topic deletion is disabled.")
		}
		return nil, reject(kerr.TopicDeletionDisabled, "Topic deletion is disabled.")
	}
	id := model.UUID(want.TopicID)
	switch {
	case want.Topic != nil && id != model.ZeroUUID:
		return nil, reject(kerr.InvalidRequest, "You may not specify both topic name and topic id.")
	case want.Topic == nil && id == model.ZeroUUID:
		return nil, reject(kerr.InvalidRequest, "Neither topic name nor id were specified.")
	case want.Topic != nil:
		if t, ok := img.Topic(*want.Topic); ok {
			return t, cmp.Or(checkCatalogUnused(img, t), checkMirrorDeletion(img, t))
		}
		return nil, reject(kerr.UnknownTopicOrPartition, "This server does not host this topic-partition.")
	}
	if t, ok := img.TopicByID(id); ok {
		return t, cmp.Or(checkCatalogUnused(img, t), checkMirrorDeletion(img, t))
	}
	return nil, reject(kerr.UnknownTopicID, "This server does not host this topic ID.")
}

// createPartitions handles CreatePartitions v0-3.
func (c *Controller) createPartitions(env Env, req *kmsg.CreatePartitionsRequest, requester Requester) Result {
	resp := kmsg.NewPtrCreatePartitionsResponse()
	limit := c.mutations.forRequest(env, requester, req.Version >= 3)
	// Count is a topic's new total, and the limit applies only to the added partitions.
	var total int64
	for _, t := range req.Topics {
		if old, ok := env.Image.Topic(t.Topic); ok {
			total += max(0, int64(t.Count)-int64(old.NumPartitions()))
		}
	}
	var recs []record.Metadata
	for want, n := range Distinct(req.Topics, func(t *kmsg.CreatePartitionsRequestTopic) string { return t.Topic }) {
		rt := kmsg.NewCreatePartitionsResponseTopic()
		rt.Topic = want.Topic
		var add []record.Metadata
		var e *apiError
		switch {
		case n > 1:
			e = reject(kerr.InvalidRequest, "Duplicate topic name.")
		case total > MaxPartitions:
			e = reject(kerr.PolicyViolation, "Excessively large number of partitions per request.")
		default:
			add, e = c.morePartitions(env, want, &limit)
		}
		if e != nil {
			rt.ErrorCode = e.code
			rt.ErrorMessage = text(e.text)
		}
		recs = append(recs, add...)
		resp.Topics = append(resp.Topics, rt)
	}
	if req.ValidateOnly {
		recs = nil
	}
	resp.ThrottleMillis = limit.millis()
	return Result{Records: recs, Response: resp}
}

// morePartitions returns all records for one topic of a CreatePartitions request, and charges the client's quota.
func (c *Controller) morePartitions(
	env Env, want *kmsg.CreatePartitionsRequestTopic, limit *requestQuota,
) ([]record.Metadata, *apiError) {
	t, ok := env.Image.Topic(want.Topic)
	if !ok {
		return nil, reject(kerr.UnknownTopicOrPartition, "This server does not host this topic-partition.")
	}
	if e := checkMirrorGrowth(env.Image, t); e != nil {
		return nil, e
	}
	partitions, e := addPartitions(env, t, want)
	if e != nil {
		return nil, e
	}
	if e := limit.charge(len(partitions)); e != nil {
		return nil, e
	}
	pins := pinRecords(t.ID, t.NumPartitions(), len(want.Assignment))
	return append(startBeyondGap(env.Image, t, partitions), pins...), nil
}

// addPartitions returns the records of the partitions that a topic lacks.
func addPartitions(env Env, t *image.Topic, want *kmsg.CreatePartitionsRequestTopic) ([]record.Metadata, *apiError) {
	have := int32(t.NumPartitions())
	switch {
	case t.Name == model.TierTopic:
		return nil, reject(kerr.InvalidTopicException,
			"The partitions of %s cannot be changed: tiered topics would lose their remote records.", t.Name)
	case want.Count == have:
		return nil, reject(kerr.InvalidPartitions, "Topic already has %d partition(s).", have)
	case want.Count < have:
		return nil, reject(kerr.InvalidPartitions,
			"The topic %s currently has %d partition(s); %d would not be an increase.", want.Topic, have, want.Count)
	}
	more := int(want.Count - have)
	if want.Assignment != nil && len(want.Assignment) != more {
		return nil, reject(kerr.InvalidReplicaAssignment,
			"Attempted to add %d additional partition(s), but only %d assignment(s) were specified.",
			more, len(want.Assignment))
	}
	// A topic stores no replication factor, so take it from partition 0, without the replicas that a running
	// reassignment is adding.
	first, ok := t.Partition(0)
	if !ok {
		return nil, reject(kerr.UnknownServerError, "topic %s has no partition 0", want.Topic)
	}
	rf := len(without(first.Replicas, first.Adding...))
	var place *placer
	if want.Assignment == nil {
		// Partition 0 of an elastic topic may have yet to grow or shrink.
		if pins := balance.PinsOf(env.Image, t); pins.Elastic() && pins.Of(0) != balance.Pinned {
			rf = ElasticFactor(env.Image)
		}
		place = newPlacer(env.Image, env.Rand)
		if err := place.check(rf); err != nil {
			return nil, reject(kerr.InvalidReplicationFactor, "Unable to replicate the partition %d time(s): %v",
				rf, err)
		}
	}
	recs := make([]record.Metadata, 0, more)
	for i := range more {
		id := have + int32(i)
		var replicas []model.NodeID
		if place != nil {
			replicas = place.place(rf)
		} else {
			replicas = nodes(want.Assignment[i].Replicas)
			if e := checkAssignment(env.Image, id, replicas, rf); e != nil {
				return nil, e
			}
		}
		recs = append(recs, newPartition(env.Image, t.ID, id, replicas))
	}
	return recs, nil
}

// listed formats broker IDs for error messages.
func listed(list []model.NodeID) string {
	return "[" + strings.Trim(strings.ReplaceAll(fmt.Sprint(list), " ", ", "), "[]") + "]"
}
