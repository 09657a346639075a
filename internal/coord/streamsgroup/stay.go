package streamsgroup

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord/group"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/record"
)

// heartbeat is the handling of a heartbeat with which a member joins or stays. It changes the soft
// state only in commit, once it cannot fail.
type heartbeat struct {
	op     *group.Op
	g      *streamsGroup
	req    *kmsg.StreamsGroupHeartbeatRequest
	stored string // the ID under which the group knows the member; "" for a new one

	settings   config.StreamsGroup
	was, now   member
	topology   *record.StreamsGroupTopologyValue
	layout     *layout
	delayUntil time.Time
	sendTasks  bool // the response has the member's assignment
	resp       *HeartbeatResponse
}

func (h *heartbeat) status(code int8, format string, args ...any) {
	h.resp.Status = append(h.resp.Status, kmsg.StreamsGroupHeartbeatResponseStatus{
		StatusCode:   code,
		StatusDetail: fmt.Sprintf(format, args...),
	})
}

func (h *heartbeat) stay() *HeartbeatResponse {
	op := h.op
	g := h.g
	id := h.req.MemberID
	h.settings = g.settings(op)
	h.resp = Failure(0, "")
	h.was = *cmp.Or(g.members[h.stored], newMember())
	bump := h.updateMember()
	if failure := h.updateTopology(); failure != nil {
		return failure
	}
	if failure := h.checkSize(); failure != nil {
		return failure
	}
	h.updateOffsets()
	owned := ownedOf(h.req)
	if failure := h.checkOwned(owned); failure != nil {
		return failure
	}
	epoch, target := h.retarget(h.updateEpoch(bump))
	h.now.current = h.now.reconcile(epoch, target, owned, g.holders(h.stored, h.now.meta.ProcessID))
	if !h.now.equal(h.was.current) || h.stored != id {
		g.putCurrent(op, id, h.now.current)
		if h.now.state != unrevoked {
			op.CancelTimer(g.id, rebalanceTimer, id)
		} else {
			op.SetTimer(g.id, rebalanceTimer, id, millis(h.now.meta.RebalanceTimeoutMs))
		}
	}
	if size := op.Size(); size > op.MaxBytes {
		return Failure(kerr.UnknownServerError.Code, "The group's records are too large: %d bytes, the limit is %d.",
			size, op.MaxBytes)
	}
	h.updateInformed(owned)
	h.commit()
	h.respond()
	return h.resp
}

// updateMember writes the member's metadata if it has changed, and reports whether that calls for a
// new assignment. Omitted fields keep their values.
func (h *heartbeat) updateMember() (bump bool) {
	req := h.req
	id := h.req.MemberID
	h.now = h.was
	m := &h.now.meta
	m.ClientID = h.op.Client().ID
	m.ClientHost = h.op.Client().Host
	m.InstanceID = cmp.Or(req.InstanceID, m.InstanceID)
	m.RackID = cmp.Or(req.RackID, m.RackID)
	m.ProcessID = *cmp.Or(req.ProcessID, &m.ProcessID)
	if req.RebalanceTimeoutMillis != -1 {
		m.RebalanceTimeoutMs = req.RebalanceTimeoutMillis
	}
	if req.Topology != nil {
		m.TopologyEpoch = req.Topology.Epoch
		m.UserEndpoint = nil
	}
	if e := req.UserEndpoint; e != nil {
		m.UserEndpoint = &record.StreamsEndpoint{Host: e.Host, Port: e.Port}
	}
	if req.ClientTags != nil {
		m.ClientTags = nil
		for _, tag := range req.ClientTags {
			m.ClientTags = append(m.ClientTags, record.StreamsKeyValue{Key: tag.Key, Value: tag.Value})
		}
		slices.SortStableFunc(m.ClientTags, func(a, b record.StreamsKeyValue) int {
			return strings.Compare(a.Key, b.Key)
		})
	}
	if h.was.epoch == staticLeaveEpoch { // it resumes with the tasks that it left
		h.now.epoch = joinEpoch
		h.now.previous = joinEpoch
		h.now.state = stable
	}
	if h.stored != "" && h.stored != id {
		h.g.dropMember(h.op, h.stored)
	}
	changed := string(m.Append(nil, 0)) != string(h.was.meta.Append(nil, 0))
	if changed || h.stored != id {
		h.g.putMember(h.op, memberType, id, m)
	}
	if h.stored != "" && h.stored != id {
		h.g.putTarget(h.op, id, h.g.targets[h.stored])
	}
	if m.InstanceID == nil || h.stored == "" {
		return changed
	}
	old := h.was.meta // a static member restarts without a rebalance, unless the assignor could decide otherwise
	return m.ProcessID != old.ProcessID || m.TopologyEpoch != old.TopologyEpoch ||
		!slices.Equal(m.ClientTags, old.ClientTags) || *cmp.Or(m.RackID, new("")) != *cmp.Or(old.RackID, new(""))
}

// updateTopology stores the group's first topology, and computes the layout.
func (h *heartbeat) updateTopology() (failure *HeartbeatResponse) {
	g := h.g
	h.topology = g.topology
	h.layout = g.layout
	if h.req.Topology != nil {
		offered := topologyOf(h.req.Topology)
		switch err := checkTopology(offered); {
		case err != nil:
			return Failure(kerr.StreamsInvalidTopology.Code, "%v", err)
		case g.topology == nil:
			h.topology = offered
			h.layout = nil
			g.put(h.op, topologyType, offered)
		case offered.Epoch >= g.topology.Epoch && !sameTopology(offered, g.topology):
			return Failure(kerr.InvalidRequest.Code, "Topology updates are not supported yet.")
		}
	}
	switch {
	case h.topology == nil:
		return Failure(kerr.FencedMemberEpoch.Code, "The group has no valid topology. The member must rejoin.")
	case h.op.Size() > h.op.MaxBatch:
		return Failure(kerr.UnknownServerError.Code,
			"The member's metadata and topology are too large: %d bytes, the limit is %d.", h.op.Size(), h.op.MaxBatch)
	case h.now.meta.TopologyEpoch < h.topology.Epoch:
		h.status(staleTopology, "The member's topology epoch %d is behind the group's topology epoch %d.",
			h.now.meta.TopologyEpoch, h.topology.Epoch)
	}
	if h.layout == nil {
		h.layout = newLayout(h.topology, h.op.Image, h.op.TopicsHash(requiredTopics(h.topology)))
	}
	return nil
}

// checkSize rejects the heartbeats of a group that is too large for the assignor, which would delay all
// groups of the coordinator.
func (h *heartbeat) checkSize() (failure *HeartbeatResponse) {
	size := len(h.g.members)
	if h.stored == "" {
		size++
	}
	if tasks := h.layout.total; h.layout.status == nil && tasks > 0 && size > maxPairs/tasks {
		return Failure(kerr.GroupMaxSizeReached.Code, "A streams group with %d tasks can have at most %d members.",
			tasks, maxPairs/tasks)
	}
	return nil
}

// updateOffsets takes the offsets that the member reports, one for each task of the topology.
func (h *heartbeat) updateOffsets() {
	if h.req.TaskOffsets == nil && h.req.TaskEndOffsets == nil {
		return
	}
	ids := make(map[string]string, len(h.topology.Subtopologies)) // so that no string of the request is kept
	for _, s := range h.topology.Subtopologies {
		ids[s.SubtopologyID] = s.SubtopologyID
	}
	known := func(list []kmsg.TaskOffset) (out []kmsg.TaskOffset) {
		seen := map[task]bool{}
		for _, o := range list[:min(len(list), maxTasks)] {
			id, ok := ids[o.SubtopologyID]
			// The number of tasks is unknown until the topology is ready.
			t := (task{id, o.Partition})
			if ok && !seen[t] && o.Partition >= 0 && (h.layout.status != nil || o.Partition < h.layout.tasks[id]) {
				seen[t] = true
				out = append(out, kmsg.TaskOffset{SubtopologyID: id, Partition: o.Partition, Offset: o.Offset})
			}
		}
		return out
	}
	if h.req.TaskOffsets != nil {
		h.now.offsets = known(h.req.TaskOffsets)
	}
	if h.req.TaskEndOffsets != nil {
		h.now.endOffsets = known(h.req.TaskEndOffsets)
	}
}

// checkOwned rejects a member that reports tasks that the topology does not have.
func (h *heartbeat) checkOwned(owned *assignment) (failure *HeartbeatResponse) {
	if owned == nil || h.layout.status != nil {
		return nil
	}
	for role, set := range owned {
		for _, t := range slices.SortedFunc(maps.Keys(set), task.compare) {
			switch n, ok := h.layout.tasks[t.subtopology]; {
			case h.was.assigned[role].has(t) || h.was.revoking[role].has(t): // a topic may have been recreated with fewer partitions
			case !ok:
				return Failure(kerr.InvalidRequest.Code, "Subtopology %s does not exist in the topology.",
					t.subtopology)
			case t.partition < 0 || t.partition >= n:
				return Failure(kerr.InvalidRequest.Code,
					"Task %d for subtopology %s is invalid. Number of tasks for this subtopology: %d",
					t.partition, t.subtopology, n)
			}
		}
	}
	return nil
}

// updateEpoch increments the group epoch if bump is set or the assignor's inputs have changed, and
// returns it.
func (h *heartbeat) updateEpoch(bump bool) int32 {
	old := h.g.meta
	meta := old
	meta.MetadataHash = h.layout.hash
	meta.ValidatedTopologyEpoch = -1
	if h.layout.status == nil {
		meta.ValidatedTopologyEpoch = h.topology.Epoch
	}
	meta.LastAssignmentConfigs = []record.StreamsKeyValue{
		{Key: "num.standby.replicas", Value: strconv.Itoa(h.settings.Standbys)},
	}
	if tags := h.settings.RackTags; len(tags) > 0 {
		meta.LastAssignmentConfigs = append(meta.LastAssignmentConfigs, record.StreamsKeyValue{
			Key:   "rack.aware.assignment.tags",
			Value: strings.Join(tags, ","),
		})
	}
	if bump || meta.MetadataHash != old.MetadataHash || meta.ValidatedTopologyEpoch != old.ValidatedTopologyEpoch ||
		!slices.Equal(meta.LastAssignmentConfigs, old.LastAssignmentConfigs) {
		meta.Epoch++
		h.g.put(h.op, epochType, &meta)
	}
	return meta.Epoch
}

// retarget computes the target assignment of the group epoch if that is due. It returns the epoch of
// the newest target assignment, and the member's part of it.
func (h *heartbeat) retarget(epoch int32) (int32, assignment) {
	op := h.op
	g := h.g
	h.delayUntil = g.delayUntil
	if len(g.members) == 0 {
		h.delayUntil = op.Now.Add(h.settings.InitialDelay)
	}
	switch since := op.Now.Sub(time.UnixMilli(g.assignedAt)); {
	case op.Now.Before(h.delayUntil):
		h.status(assignmentDelayed, "Assignment delayed due to the configured initial rebalance delay.")
	case epoch <= g.assignmentEpoch:
	case since >= 0 && since < h.settings.AssignmentInterval:
		h.status(assignmentDelayed, "Assignment delayed due to the configured assignment interval.")
	default:
		var own assignment
		for _, c := range h.assign() {
			if old, ok := g.targets[c.id]; !ok || !old.same(c.gets) {
				g.putTarget(op, c.id, c.gets)
			}
			if c.id == h.req.MemberID {
				own = c.gets
			}
		}
		g.put(op, targetsType, &record.StreamsGroupTargetAssignmentMetadataValue{
			AssignmentEpoch:     epoch,
			AssignmentTimestamp: op.Now.UnixMilli(),
		})
		return epoch, own
	}
	return g.assignmentEpoch, g.targets[h.stored]
}

// assign runs the assignor. While the topology is not ready, no member gets a task.
func (h *heartbeat) assign() (members []*candidate) {
	add := func(id, stored string, meta *record.StreamsGroupMemberMetadataValue, offsets []kmsg.TaskOffset) {
		c := &candidate{id: id, meta: meta, had: h.g.targets[stored], offsets: map[task]int64{}}
		for i := 0; i < len(offsets) && h.layout.status == nil; i++ {
			if o := offsets[i]; o.Partition < h.layout.tasks[o.SubtopologyID] {
				c.offsets[task{o.SubtopologyID, o.Partition}] = o.Offset
			}
		}
		members = append(members, c)
	}
	for id, m := range h.g.members {
		if id != h.stored {
			add(id, id, &m.meta, m.offsets)
		}
	}
	add(h.req.MemberID, h.stored, &h.now.meta, h.now.offsets)
	slices.SortFunc(members, func(a, b *candidate) int { return strings.Compare(a.id, b.id) })
	if h.layout.status != nil {
		return members
	}
	var all, stateful []task
	for _, s := range h.topology.Subtopologies {
		for p := range h.layout.tasks[s.SubtopologyID] {
			all = append(all, task{s.SubtopologyID, p})
			if len(s.StateChangelogTopics) > 0 {
				stateful = append(stateful, task{s.SubtopologyID, p})
			}
		}
	}
	assignSticky(members, all, stateful, h.settings.Standbys, h.settings.RackTags)
	return members
}

// updateInformed decides whether the response has the member's assignment. As in Kafka, it does if the
// member joins or the assignment changes, and members take it as the sign of a change. It is repeated
// only if a response may have been lost: the member has the previous epoch, or it reports other tasks
// after a change that left its epoch as it was.
func (h *heartbeat) updateInformed(owned *assignment) {
	sent := h.req.MemberEpoch
	changed := !h.now.assigned.same(h.was.assigned)
	confirmed := owned != nil && owned.same(h.now.assigned)
	missed := !h.was.informed && owned != nil && !confirmed
	h.sendTasks = sent == joinEpoch || sent != h.was.epoch || changed || missed
	if h.sendTasks {
		h.now.informed = sent != h.now.epoch
	} else if confirmed {
		h.now.informed = true
	}
}

// commit updates the soft state.
func (h *heartbeat) commit() {
	g := h.g
	req := h.req
	g.layout = h.layout
	g.delayUntil = h.delayUntil
	if req.ShutdownApplication && g.shutdownBy == "" {
		g.shutdownBy = req.MemberID
	}
	old := h.was.meta.UserEndpoint
	now := h.now.meta.UserEndpoint
	if (old == nil) != (now == nil) || now != nil && (*old != *now || !h.now.assigned.same(h.was.assigned)) {
		g.endpointsEpoch++
	}
	m := g.member(req.MemberID) // for a new member, replay fills in the hard state
	h.op.RenewSession(g.id, req.MemberID, &m.session, h.settings.SessionTimeout)
	m.offsets = h.now.offsets
	m.endOffsets = h.now.endOffsets
	m.informed = h.now.informed
}

func (h *heartbeat) respond() {
	r := h.resp
	g := h.g
	s := h.settings
	r.MemberID = h.req.MemberID
	r.MemberEpoch = h.now.epoch
	r.EndpointInformationEpoch = g.endpointsEpoch
	r.HeartbeatIntervalMillis = int32(s.HeartbeatInterval.Milliseconds())
	r.TaskOffsetIntervalMillis = int32(s.TaskOffsetInterval.Milliseconds())
	r.AcceptableRecoveryLag = s.AcceptableLag
	if h.sendTasks {
		a := h.now.assigned
		r.ActiveTasks = a[active].list()
		r.StandbyTasks = a[standby].list()
		r.WarmupTasks = a[warmup].list()
	}
	if h.req.EndpointInformationEpoch != g.endpointsEpoch {
		r.PartitionsByUserEndpoint = h.endpoints()
	}
	if problem := h.layout.status; problem != nil {
		h.status(problem.code, "%s", problem.detail)
		r.Missing = h.layout.missing
	}
	if g.shutdownBy != "" {
		h.status(shutdownApplication,
			"Streams group member %s encountered a fatal error and requested a shutdown for the entire application.",
			g.shutdownBy)
	}
	absent := slices.DeleteFunc(slices.Clone(s.RackTags), func(tag string) bool {
		return slices.ContainsFunc(h.now.meta.ClientTags, func(t record.StreamsKeyValue) bool { return t.Key == tag })
	})
	if len(absent) > 0 && h.req.Version >= 1 {
		h.status(missingClientTags,
			"The group requires the client tags [%s] for standby tasks; set client.tag.<name> for each.",
			strings.Join(absent, ", "))
	}
}

// endpoints returns the partitions that each member with an endpoint can serve queries for.
func (h *heartbeat) endpoints() []kmsg.StreamsGroupHeartbeatResponsePartitionsByUserEndpoint {
	all := []kmsg.StreamsGroupHeartbeatResponsePartitionsByUserEndpoint{}
	sources := map[string][]string{}
	for i := range h.topology.Subtopologies {
		sources[h.topology.Subtopologies[i].SubtopologyID] = inputs(&h.topology.Subtopologies[i])
	}
	each := func(set tasks, f func(topic string, partitions []int32)) {
		for _, ids := range set.list() {
			for _, topic := range sources[ids.SubtopologyID] {
				f(topic, slices.DeleteFunc(slices.Clone(ids.Partitions), func(p int32) bool {
					return p >= h.layout.partitions[topic]
				}))
			}
		}
	}
	for _, id := range h.g.ids() {
		m := h.g.members[id]
		if id == h.req.MemberID {
			m = &h.now
		} else if id == h.stored {
			continue
		}
		if m.meta.UserEndpoint == nil {
			continue
		}
		e := kmsg.StreamsGroupHeartbeatResponsePartitionsByUserEndpoint{
			UserEndpoint: kmsg.Endpoint{Host: m.meta.UserEndpoint.Host, Port: m.meta.UserEndpoint.Port},
		}
		each(m.assigned[active], func(topic string, partitions []int32) {
			e.ActivePartitions = append(e.ActivePartitions,
				kmsg.StreamsGroupHeartbeatResponsePartitionsByUserEndpointActivePartition{
					Topic:      topic,
					Partitions: partitions,
				})
		})
		each(m.assigned[standby], func(topic string, partitions []int32) {
			e.StandbyPartitions = append(e.StandbyPartitions,
				kmsg.StreamsGroupHeartbeatResponsePartitionsByUserEndpointStandbyPartition{
					Topic:      topic,
					Partitions: partitions,
				})
		})
		all = append(all, e)
	}
	return all
}
