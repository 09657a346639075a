package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/textfile"
)

// reassignmentFile is the JSON of kafka-reassign-partitions.sh.
type reassignmentFile struct {
	Version    int                 `json:"version"`
	Partitions []reassignmentEntry `json:"partitions"`
}

type reassignmentEntry struct {
	Topic     string   `json:"topic"`
	Partition *int32   `json:"partition"`
	Replicas  []int32  `json:"replicas"`
	LogDirs   []string `json:"log_dirs,omitempty"`
}

// Targets is the content of a reassignment file.
type Targets struct {
	Replicas map[model.TopicPartition][]int32
	LogDirs  map[ReplicaID]string
}

// ParseReassignment parses the JSON of kafka-reassign-partitions.sh into the target replicas of
// each partition, and their log directories.
func ParseReassignment(file []byte) (*Targets, error) {
	text, err := textfile.Decode(file)
	if err == nil {
		err = textfile.CheckJSON(text)
	}
	f := reassignmentFile{Version: 1}
	if err == nil {
		err = json.Unmarshal(text, &f)
	}
	switch {
	case err != nil:
		return nil, err
	case f.Version != 1:
		return nil, fmt.Errorf("unsupported version %d: expected 1", f.Version)
	case len(f.Partitions) == 0:
		return nil, errors.New(
			`no partitions: expected {"version": 1, "partitions": [{"topic": "orders", "partition": 0, "replicas": [1, 2]}]}`)
	}
	targets := &Targets{Replicas: map[model.TopicPartition][]int32{}, LogDirs: map[ReplicaID]string{}}
	for i, e := range f.Partitions {
		if e.Topic == "" || e.Partition == nil || len(e.Replicas) == 0 {
			return nil, fmt.Errorf("entry %d: topic, partition and replicas are required", i+1)
		}
		tp := model.TopicPartition{Topic: e.Topic, Partition: *e.Partition}
		unmatched := len(e.LogDirs) != len(e.Replicas) && slices.ContainsFunc(e.LogDirs, isPath)
		switch {
		case targets.Replicas[tp] != nil:
			return nil, fmt.Errorf("%s is listed twice", tp)
		case hasDuplicate(e.Replicas):
			return nil, fmt.Errorf("%s lists a replica twice", tp)
		case unmatched, slices.Contains(e.LogDirs, ""):
			return nil, fmt.Errorf(`%s: log_dirs must have a path or "any" for each replica`, tp)
		}
		targets.Replicas[tp] = e.Replicas
		for at, dir := range e.LogDirs {
			if isPath(dir) {
				targets.LogDirs[ReplicaID{tp, e.Replicas[at]}] = dir
			}
		}
	}
	return targets, nil
}

func isPath(dir string) bool { return dir != anyDir }

// FormatReassignment returns the moves as JSON that kafka-reassign-partitions.sh and
// ParseReassignment read.
func FormatReassignment(moves []Move) []byte {
	f := reassignmentFile{Version: 1, Partitions: []reassignmentEntry{}}
	for _, m := range moves {
		entry := reassignmentEntry{Topic: m.Topic, Partition: &m.Partition, Replicas: m.To, LogDirs: m.LogDirs}
		f.Partitions = append(f.Partitions, entry)
	}
	text, _ := json.Marshal(f) // cannot fail for these types
	return append(text, '\n')
}

// PlanTargets is like PlanReassignment for partitions that each have their own target replicas. If
// cancel is set, their running reassignments are reverted instead.
func (s *Cluster) PlanTargets(targets map[model.TopicPartition][]int32, cancel bool) (*Reassignment, error) {
	if s.ReassignmentsErr != nil {
		return nil, s.ReassignmentsErr
	}
	selection := make(PartitionSet)
	for tp := range targets {
		selection[tp.Topic] = append(selection[tp.Topic], tp.Partition)
	}
	if err := s.checkSelection(selection); err != nil {
		return nil, err
	}
	plan := newReassignment(cancel)
	for i := range s.Partitions {
		p := &s.Partitions[i]
		to, ok := targets[p.TopicPartition]
		if !ok {
			continue
		}
		if cancel {
			to = p.Replicas
		} else if err := s.checkBrokers(to); err != nil {
			return nil, fmt.Errorf("%s: %w", p.TopicPartition, err)
		}
		plan.add(p, to)
	}
	plan.Warnings = s.reassignmentWarnings(plan)
	return plan, nil
}
