package api

import (
	"encoding/json"
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/security/acl"
)

// This file has the two requests about a broker's log directories, which usually correspond to its disks. They are
// served locally, so a tool sends them to each broker.
//
// Ottla's tools extend both with tagged fields. DescribeLogDirs can also report which replicas have lost records to
// corruption (ottlatag.Integrity), or return the node's problems instead (conditions.go). With ottlatag.AcceptLoss,
// AlterReplicaLogDirs moves nothing, but gives up a replica's lost records so that the replica can lead again.

// alterReplicaLogDirs handles AlterReplicaLogDirs (key 34, versions 1 and 2, KIP-113), which moves
// replicas between this broker's log directories. The response only confirms that the moves have
// started; DescribeLogDirs reports their progress.
func (c call) alterReplicaLogDirs() {
	req := c.msg.(*kmsg.AlterReplicaLogDirsRequest)
	resp := kmsg.NewPtrAlterReplicaLogDirsResponse()
	var order []model.TopicPartition
	dirs := make(map[model.TopicPartition]string) // for a duplicate partition, the last directory wins
	for _, d := range req.Dirs {
		for _, t := range d.Topics {
			for _, p := range t.Partitions {
				tp := model.TopicPartition{Topic: t.Topic, Partition: p}
				if _, ok := dirs[tp]; !ok {
					order = append(order, tp)
				}
				dirs[tp] = d.Dir
			}
		}
	}
	may := c.mayCluster(acl.Alter)

	// The request is grouped by directory, and the response by topic.
	topics := make(map[string]int)
	for _, tp := range order {
		at, ok := topics[tp.Topic]
		if !ok {
			at = len(resp.Topics)
			topics[tp.Topic] = at
			t := kmsg.NewAlterReplicaLogDirsResponseTopic()
			t.Topic = tp.Topic
			resp.Topics = append(resp.Topics, t)
		}
		p := kmsg.NewAlterReplicaLogDirsResponseTopicPartition()
		p.Partition = tp.Partition
		p.ErrorCode = denied(acl.Cluster).Code
		if may && tagged(&req.UnknownTags, ottlatag.AcceptLoss, feature.AcceptLoss) {
			p.ErrorCode = code(c.s.cfg.Broker.AcceptLoss(tp, c.principal().String()))
		} else if may {
			p.ErrorCode = code(c.s.cfg.Broker.MoveReplica(tp, dirs[tp]))
		}
		resp.Topics[at].Partitions = append(resp.Topics[at].Partitions, p)
	}
	c.reply(resp)
}

// describeLogDirs handles DescribeLogDirs (key 35, versions 1 to 5, KIP-113), which lists the
// replicas in this broker's log directories. v3 adds a top-level error code, v4 disk sizes
// (KIP-827) and v5 the cordoned flag (KIP-1066).
func (c call) describeLogDirs() {
	req := c.msg.(*kmsg.DescribeLogDirsRequest)
	resp := kmsg.NewPtrDescribeLogDirsResponse()
	if !c.mayCluster(acl.Describe) {
		resp.ErrorCode = denied(acl.Cluster).Code
		c.reply(resp)
		return
	}
	// This response lists no directories, so that a hanging disk cannot block the report about that disk.
	if c.addConditions(&req.UnknownTags, &resp.UnknownTags) || c.addActivity(&req.UnknownTags, &resp.UnknownTags) {
		c.reply(resp)
		return
	}
	wanted := make(map[model.TopicPartition]bool)
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			wanted[model.TopicPartition{Topic: t.Topic, Partition: p}] = true
		}
	}
	all := req.Topics == nil
	want := func(tp model.TopicPartition) bool { return all || wanted[tp] }
	dirs := c.s.cfg.Broker.DescribeLogDirs(want)
	if tagged(&req.UnknownTags, ottlatag.Integrity, "") {
		dirs = append(dirs, c.missingDir(want)...)
	}
	for _, f := range dirs {
		d := kmsg.NewDescribeLogDirsResponseDir()
		d.Dir = f.Path
		d.ErrorCode = code(f.Err)
		d.IsCordoned = f.Cordoned
		if f.Err == nil {
			d.TotalBytes = bytesOf(f.Total)
			d.UsableBytes = bytesOf(f.Usable)
		}
		for _, r := range f.Replicas { // sorted, so the partitions of a topic are adjacent
			if n := len(d.Topics); n == 0 || d.Topics[n-1].Topic != r.Topic {
				t := kmsg.NewDescribeLogDirsResponseDirTopic()
				t.Topic = r.Topic
				d.Topics = append(d.Topics, t)
			}
			p := kmsg.NewDescribeLogDirsResponseDirTopicPartition()
			p.Partition = r.Partition
			p.Size = r.Size
			p.OffsetLag = int64(r.Lag)
			p.IsFuture = r.Future
			if !r.Future && tagged(&req.UnknownTags, ottlatag.Integrity, "") {
				c.addIntegrity(&p.UnknownTags, r.TopicPartition, all)
			}
			t := &d.Topics[len(d.Topics)-1]
			t.Partitions = append(t.Partitions, p)
		}
		resp.Dirs = append(resp.Dirs, d)
	}
	// The metadata log is not among the replicas, so its corrupt files are reported at the top level.
	if find := c.s.cfg.MetadataQuarantine; find != nil && all && tagged(&req.UnknownTags, ottlatag.Integrity, "") {
		if dir := find(); dir != "" {
			resp.UnknownTags.Set(ottlatag.Integrity, []byte(dir))
		}
	}
	c.reply(resp)
}

// missingDir returns an entry without a path for the selected replicas whose log directory is missing, or nil.
func (c call) missingDir(want func(model.TopicPartition) bool) []broker.LogDirState {
	missing := broker.LogDirState{Err: broker.ErrLogDir}
	for _, tp := range c.s.cfg.Broker.AwaitingDirs() {
		if want(tp) {
			missing.Replicas = append(missing.Replicas, broker.ReplicaState{TopicPartition: tp})
		}
	}
	if len(missing.Replicas) == 0 {
		return nil
	}
	return []broker.LogDirState{missing}
}

// addIntegrity adds a report on a replica's corruption to tags. With onlyAffected, it skips a replica that has no
// lost records, quarantined files or conflict, which keeps a listing of all partitions small.
func (c call) addIntegrity(tags *kmsg.Tags, tp model.TopicPartition, onlyAffected bool) {
	in := c.s.cfg.Broker.Integrity(tp)
	if in == nil || onlyAffected && in.Lost == nil && in.Quarantine == "" && in.ConflictFrom == nil {
		return
	}
	if text, err := json.Marshal(in); err == nil {
		tags.Set(ottlatag.Integrity, text)
	}
}

// tagged reports whether the tagged field want is present and has exactly the given value.
func tagged(tags *kmsg.Tags, want uint32, value string) (found bool) {
	tags.Each(func(tag uint32, v []byte) { found = found || tag == want && string(v) == value })
	return found
}

// bytesOf returns a file system size, or math.MaxInt64 if the size has overflowed int64.
func bytesOf(n int64) int64 {
	if n < 0 {
		return math.MaxInt64
	}
	return n
}
