package controller

import (
	"encoding/json"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/erasure"
)

// A client erases one person's records by sending their offsets to a broker (package erasure). The broker checks the
// client's ACLs, and passes the offsets on in a tagged field of AssignReplicasToDirs. This file writes them to the
// metadata log.

// addErasure stores the erasure in value, the JSON of ottlatag.AddErasure.
func addErasure(env Env, value []byte) Result {
	var e erasure.Erasure
	if json.Unmarshal(value, &e) != nil {
		return malformedTag()
	}
	obsolete, storedBytes := erasure.Obsolete(env.Image)
	records := e.ConfigRecords(env.Image)
	code, err := checkErasure(env, e)
	if err == nil && len(records) > 0 && storedBytes > erasure.MaxStoredBytes {
		code = kerr.PolicyViolation
		err = fmt.Errorf("erasures have reached their limit of %d MiB in the metadata; "+
			"copy the topics with the most erased records to new topics, and delete them", erasure.MaxStoredBytes>>20)
	}
	if err != nil {
		return Result{
			Response: taggedResponse(ottlatag.AddErasure, erasure.AddResult{Code: code.Code, Message: err.Error()}),
		}
	}
	resp := taggedResponse(ottlatag.AddErasure, erasure.AddResult{})
	return Result{Records: append(obsolete, records...), Response: resp}
}

func checkErasure(env Env, e erasure.Erasure) (*kerr.Error, error) {
	if err := e.Check(); err != nil {
		return kerr.InvalidRequest, err
	}
	if ids := defaults.Lacking(env.Image, env.Voters); len(ids) > 0 {
		return kerr.PolicyViolation, fmt.Errorf("the nodes %v run Apache Kafka, and would go on serving "+
			"erased records; migrate or unregister them first", ids)
	}
	for _, p := range e.Partitions {
		t, exists := env.Image.TopicByID(p.TopicID)
		if !exists {
			return kerr.UnknownTopicID, fmt.Errorf("the topic with the ID %s does not exist", p.TopicID)
		}
		if _, exists := t.Partition(p.Index); !exists {
			return kerr.UnknownTopicOrPartition, fmt.Errorf("topic %s has no partition %d", t.Name, p.Index)
		}
		if model.InternalTopic(t.Name) {
			return kerr.InvalidTopicException, fmt.Errorf("%s is an internal topic, whose records cannot be erased",
				t.Name)
		}
	}
	return nil, nil
}
