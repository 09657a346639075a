package controller

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/slowness"
	"ottla.dev/ottla/internal/metadata/succession"
)

// This file builds the request for each command of a script (script_test.go).

func (w *world) request(t tb, name string, a args) (kmsg.Request, Requester) {
	t.Helper()
	requester := Requester{Local: a.has("local")}
	switch name {
	case "register":
		return w.registration(a), requester
	case "beat":
		return w.heartbeat(a), requester
	case "unregister":
		req := kmsg.NewPtrUnregisterBrokerRequest()
		req.BrokerID = int32(a.broker())
		return req, requester
	case "pids":
		req := kmsg.NewPtrAllocateProducerIDsRequest()
		req.BrokerID = int32(a.broker())
		req.BrokerEpoch = w.epoch(a)
		return req, requester
	case "create":
		return w.create(a), requester
	case "delete":
		return w.delete(a), requester
	case "add":
		req := kmsg.NewPtrCreatePartitionsRequest()
		topic := kmsg.NewCreatePartitionsRequestTopic()
		topic.Topic = a.words[0]
		topic.Count = int32(a.num("count", 0))
		for _, s := range a.keys["assign"] {
			topic.Assignment = append(topic.Assignment, kmsg.CreatePartitionsRequestTopicAssignment{Replicas: ints(s)})
		}
		req.Topics = append(req.Topics, topic)
		req.ValidateOnly = a.has("validate")
		return req, requester
	case "isr":
		return w.isr(a), requester
	case "elect":
		req := kmsg.NewPtrElectLeadersRequest()
		req.ElectionType = int8(a.num("type", 0))
		for _, word := range a.words {
			topic, p, _ := strings.Cut(word, "/")
			req.Topics = append(req.Topics, kmsg.ElectLeadersRequestTopic{Topic: topic, Partitions: ints(p)})
		}
		for _, id := range a.keys["keep"] {
			req.UnknownTags.Set(ottlatag.Candidate, []byte(id))
			req.UnknownTags.Set(ottlatag.ReplaceLeader, nil)
		}
		return req, requester
	case "yield":
		return w.yield(a), requester
	case "reassign":
		req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
		req.Version = 1
		req.AllowReplicationFactorChange = !a.has("same")
		topic, number, _ := strings.Cut(a.words[0], "/")
		rt := kmsg.AlterPartitionAssignmentsRequestTopic{Topic: topic}
		p := kmsg.AlterPartitionAssignmentsRequestTopicPartition{Partition: ints(number)[0]}
		for _, s := range a.keys["to"] {
			p.Replicas = append([]int32{}, ints(s)...)
		}
		rt.Partitions = append(rt.Partitions, p)
		req.Topics = append(req.Topics, rt)
		return req, requester
	case "config", "replace":
		return w.configs(name, a), requester
	case "dirs":
		return w.assign(a), requester
	}
	t.Fatalf("unknown command %s", name)
	return nil, requester
}

// yield returns a broker's request to end its leader epoch of t/0.
func (w *world) yield(a args) kmsg.Request {
	topic, _ := w.img.Topic("t")
	p, _ := topic.Partition(0)
	yield := succession.Request{
		Partition:      model.TopicIDPartition{ID: topic.ID},
		Epoch:          model.Epoch(a.num("in", int64(p.LeaderEpoch))),
		Successor:      model.NodeID(a.num("to", -1)),
		LacksCommitted: a.has("lacking"),
		Above:          model.Epoch(a.num("above", 0)),
	}
	if successor, ok := w.img.Broker(yield.Successor); ok {
		yield.SuccessorEpoch = model.BrokerEpoch(a.num("of", int64(successor.Epoch)))
	}
	req := kmsg.NewPtrAssignReplicasToDirsRequest()
	req.BrokerID = int32(a.broker())
	req.BrokerEpoch = w.epoch(a)
	req.UnknownTags.Set(ottlatag.Succession, must(json.Marshal(yield)))
	return req
}

// epoch returns the epoch= argument, or else the broker's current epoch.
func (w *world) epoch(a args) int64 {
	if b, ok := w.img.Broker(model.NodeID(a.broker())); ok {
		return a.num("epoch", int64(b.Epoch))
	}
	return a.num("epoch", -1)
}

func (w *world) registration(a args) *kmsg.BrokerRegistrationRequest {
	id := a.broker()
	req := kmsg.NewPtrBrokerRegistrationRequest()
	req.Version = 4
	if !a.has("again") {
		w.live[id]++
	}
	req.BrokerID = int32(id)
	req.ClusterID = w.c.cfg.ClusterID.String()
	req.IncarnationID = model.UUID{0: 0xbb, 1: byte(w.live[id]), 15: byte(id)}
	w.names[model.UUID(req.IncarnationID).String()] = fmt.Sprintf("b%d.%d", id, w.live[id])
	req.PreviousBrokerEpoch = a.num("previous", -1)
	if v := a.keys["cluster"]; v != nil {
		req.ClusterID = v[0]
	}
	if v := a.keys["rack"]; v != nil {
		req.Rack = &v[0]
	}
	dirs := a.keys["dir"]
	if dirs == nil && !a.has("nodirs") {
		dirs = []string{fmt.Sprint(id, "a")}
	}
	for _, d := range dirs {
		if d == "reserved" {
			req.LogDirs = append(req.LogDirs, model.DirLost)
		} else {
			req.LogDirs = append(req.LogDirs, w.dir(d))
		}
	}
	req.Listeners = []kmsg.BrokerRegistrationRequestListener{{Name: "PLAINTEXT", Host: "h", Port: 9092}}
	for _, r := range feature.Supported() {
		if !slices.Contains(a.keys["without"], r.Name) {
			req.Features = append(req.Features, kmsg.BrokerRegistrationRequestFeature{
				Name:                r.Name,
				MinSupportedVersion: r.Min,
				MaxSupportedVersion: r.Max,
			})
		}
	}
	return req
}

func (w *world) heartbeat(a args) *kmsg.BrokerHeartbeatRequest {
	req := kmsg.NewPtrBrokerHeartbeatRequest()
	req.Version = 2
	req.BrokerID = int32(a.broker())
	req.BrokerEpoch = w.epoch(a)
	req.CurrentMetadataOffset = a.num("offset", int64(w.img.Offset()))
	req.WantFence = a.has("fence")
	req.WantShutdown = a.has("shutdown")
	impaired := Impairments{}
	for key, impairment := range map[string]Impairment{"unreliable": Unreliable, "stalled": Stalled} {
		for _, d := range a.keys[key] {
			if d == "all" {
				impaired[model.ZeroUUID] = impairment
			} else {
				impaired[w.dir(d)] = impairment
			}
		}
	}
	impaired.AddTo(req)
	var unreachable Unreachable
	for _, id := range a.keys["unreachable"] {
		unreachable = append(unreachable, model.NodeID(must(strconv.Atoi(id))))
	}
	unreachable.AddTo(req)
	// slow= lists the suspects, and may be empty. A heartbeat without it is that of an earlier release.
	for _, list := range a.keys["slow"] {
		report := &slowness.Report{MinInsync: int(a.num("minisr", 1))}
		report.Work = slowness.Work{Cores: float64(a.num("cores", 1)), AwaitsCPU: true}
		for _, id := range ints(list) {
			b, _ := w.img.Broker(model.NodeID(id))
			epoch := model.BrokerEpoch(a.num("slowepoch", int64(b.Epoch)))
			report.Suspects = append(report.Suspects, slowness.Suspect{Broker: b.ID, Epoch: epoch})
		}
		AddSlowReport(req, report)
	}
	for _, d := range a.keys["offline"] {
		req.OfflineLogDirs = append(req.OfflineLogDirs, w.dir(d))
	}
	for _, d := range a.keys["cordon"] {
		req.CordonedLogDirs = append(req.CordonedLogDirs, w.dir(d))
	}
	return req
}

func (w *world) create(a args) *kmsg.CreateTopicsRequest {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Version = 7
	req.ValidateOnly = a.has("validate")
	for _, name := range a.words {
		if name == "validate" {
			continue
		}
		topic := kmsg.NewCreateTopicsRequestTopic()
		topic.Topic = name
		if name == "''" {
			topic.Topic = ""
		}
		topic.NumPartitions = int32(a.num("partitions", -1))
		topic.ReplicationFactor = int16(a.num("rf", -1))
		for _, s := range a.keys["assign"] {
			p, list, _ := strings.Cut(s, ":")
			topic.ReplicaAssignment = append(topic.ReplicaAssignment,
				kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: ints(p)[0], Replicas: ints(list)})
		}
		for _, s := range a.keys["config"] {
			k, v, ok := strings.Cut(s, ":")
			c := kmsg.CreateTopicsRequestTopicConfig{Name: k}
			if ok {
				c.Value = &v
			}
			topic.Configs = append(topic.Configs, c)
		}
		req.Topics = append(req.Topics, topic)
	}
	return req
}

func (w *world) delete(a args) *kmsg.DeleteTopicsRequest {
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.Version = int16(a.num("version", 6))
	if req.Version < 6 {
		req.TopicNames = a.words
		return req
	}
	for i := range a.words {
		req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &a.words[i]})
	}
	for _, name := range a.keys["id"] {
		id := model.UUID{7}
		if t, ok := w.img.Topic(name); ok {
			id = t.ID
		}
		if name == "zero" {
			id = model.ZeroUUID
		}
		req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{TopicID: id})
	}
	for _, name := range a.keys["both"] {
		req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &name, TopicID: model.UUID{7}})
	}
	return req
}

// isr builds an AlterPartition request from "isr 1 t/0 to=1,2". The epochs default to the current
// ones.
func (w *world) isr(a args) *kmsg.AlterPartitionRequest {
	req := kmsg.NewPtrAlterPartitionRequest()
	req.Version = 3
	req.BrokerID = int32(a.broker())
	req.BrokerEpoch = w.epoch(a)
	name, number, _ := strings.Cut(a.words[1], "/")
	p := kmsg.NewAlterPartitionRequestTopicPartition()
	topic := kmsg.AlterPartitionRequestTopic{TopicID: model.UUID{7}}
	p.Partition = ints(number)[0]
	var is image.Partition
	if t, ok := w.img.Topic(name); ok {
		topic.TopicID = t.ID
		if have, ok := t.Partition(p.Partition); ok {
			is = *have
		}
	}
	p.LeaderEpoch = int32(a.num("leaderEpoch", int64(is.LeaderEpoch)))
	p.PartitionEpoch = int32(a.num("partitionEpoch", int64(is.PartitionEpoch)))
	p.LeaderRecoveryState = int8(a.num("recovery", 0))
	for _, id := range ints(a.keys["to"][0]) {
		e := kmsg.AlterPartitionRequestTopicPartitionNewEpochISR{BrokerID: id, BrokerEpoch: -1}
		if b, ok := w.img.Broker(model.NodeID(id)); ok {
			e.BrokerEpoch = a.num("memberEpoch", int64(b.Epoch))
		}
		p.NewEpochISR = append(p.NewEpochISR, e)
	}
	topic.Partitions = append(topic.Partitions, p)
	req.Topics = append(req.Topics, topic)
	return req
}

// configs builds a request from "config 2:t set=k:v delete=k append=k:v subtract=k:v" or "replace
// 2:t set=k:v".
func (w *world) configs(name string, a args) kmsg.Request {
	typ, res, _ := strings.Cut(a.words[0], ":")
	resource := kmsg.ConfigResourceType(must(strconv.Atoi(typ)))
	if name == "replace" {
		req := kmsg.NewPtrAlterConfigsRequest()
		r := kmsg.AlterConfigsRequestResource{ResourceType: resource, ResourceName: res}
		for _, s := range a.keys["set"] {
			k, v, _ := strings.Cut(s, ":")
			r.Configs = append(r.Configs, kmsg.AlterConfigsRequestResourceConfig{Name: k, Value: &v})
		}
		req.Resources = append(req.Resources, r)
		return req
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.ValidateOnly = a.has("validate")
	r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: resource, ResourceName: res}
	for op, key := range []string{"set", "delete", "append", "subtract"} {
		for _, s := range a.keys[key] {
			k, v, ok := strings.Cut(s, ":")
			c := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: k, Op: kmsg.IncrementalAlterConfigOp(op)}
			if ok {
				c.Value = &v
			}
			r.Configs = append(r.Configs, c)
		}
	}
	req.Resources = append(req.Resources, r)
	return req
}

// assign builds an AssignReplicasToDirs request from "dirs 1 t/0 to=1b".
func (w *world) assign(a args) *kmsg.AssignReplicasToDirsRequest {
	req := kmsg.NewPtrAssignReplicasToDirsRequest()
	req.BrokerID = int32(a.broker())
	req.BrokerEpoch = w.epoch(a)
	name, number, _ := strings.Cut(a.words[1], "/")
	topic := kmsg.AssignReplicasToDirsRequestDirectoryTopic{TopicID: model.UUID{7}}
	if t, ok := w.img.Topic(name); ok {
		topic.TopicID = t.ID
	}
	topic.Partitions = []kmsg.AssignReplicasToDirsRequestDirectoryTopicPartition{{Partition: ints(number)[0]}}
	req.Directories = []kmsg.AssignReplicasToDirsRequestDirectory{
		{ID: w.dir(a.keys["to"][0]), Topics: []kmsg.AssignReplicasToDirsRequestDirectoryTopic{topic}},
	}
	return req
}
