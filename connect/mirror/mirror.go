// Package mirror copies topics and consumer group offsets from one Kafka cluster to another. It has
// the three connectors of MirrorMaker 2 (KIP-382), with their properties, topic names, source
// offsets and record formats.
//
// The source connector copies records and writes offset syncs, which pair the offset of a record in
// the source cluster (upstream) with that of its copy (downstream). The checkpoint connector
// translates the offsets of consumer groups with them. The heartbeat connector writes a record at
// an interval. A flow holds what all three derive from their properties.
//
// Tasks share no memory. A source task copies on one goroutine, and uses others to measure its lag,
// to write offset syncs, and to sync topic configs and ACLs.
package mirror

import (
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"time"

	"ottla.dev/ottla/connect"
)

const javaPackage = "org.apache.kafka.connect.mirror."

var (
	//go:embed source.md
	sourceDoc string
	//go:embed checkpoint.md
	checkpointDoc string
	//go:embed heartbeat.md
	heartbeatDoc string
)

// Plugins returns the source, checkpoint and heartbeat connectors of MirrorMaker 2.
func Plugins() connect.Plugins {
	return connect.Plugins{Connectors: []connect.Connector{{
		Class:         javaPackage + "MirrorSourceConnector",
		Title:         "MirrorMaker source",
		Doc:           sourceDoc,
		Config:        withSiblings(sourceProperties()),
		Source:        runSource,
		Connects:      true,
		Validate:      validateMirroring,
		Tasks:         sourceTasks,
		TasksInterval: func(cfg connect.Config) time.Duration { return interval(cfg, "refresh.topics") },
		ExactlyOnce: func(cfg connect.Config) bool {
			consumer, _ := consumerConfig(cfg) // validation reports the problems
			return consumer.String("isolation.level") == "read_committed"
		},
		CheckOffset:     checkOffset([]string{"cluster", "topic"}, true, math.MaxInt64-1),
		Converter:       defaultConverter,
		EarlierDefaults: []connect.EarlierDefault{earlierConverters(), earlierRetention()},
	}, {
		Class:           javaPackage + "MirrorCheckpointConnector",
		Title:           "MirrorMaker checkpoints",
		Doc:             checkpointDoc,
		Config:          withSiblings(checkpointProperties()),
		Source:          runCheckpoints,
		Connects:        true,
		Validate:        validateMirroring,
		Tasks:           checkpointTasks,
		TasksInterval:   func(cfg connect.Config) time.Duration { return interval(cfg, "refresh.groups") },
		CheckOffset:     checkOffset([]string{"group", "topic"}, true, 0),
		Converter:       defaultConverter,
		EarlierDefaults: []connect.EarlierDefault{earlierConverters()},
	}, {
		Class:           javaPackage + "MirrorHeartbeatConnector",
		Title:           "MirrorMaker heartbeats",
		Doc:             heartbeatDoc,
		Config:          withSiblings(heartbeatProperties()),
		Source:          runHeartbeats,
		Validate:        validateHeartbeats,
		Tasks:           heartbeatTasks,
		CheckOffset:     checkOffset([]string{"sourceClusterAlias", "targetClusterAlias"}, false, 0),
		Converter:       defaultConverter,
		EarlierDefaults: []connect.EarlierDefault{earlierConverters()},
	}}}
}

// checkOffset returns a check for source partitions that have these string members, and a partition
// number if numbered is set, and for offsets up to highest.
func checkOffset(members []string, numbered bool, highest int64) func(connect.Config, []byte, []byte) error {
	return func(_ connect.Config, partition, offset []byte) error {
		if len(offset) == 0 || string(offset) == "null" {
			return nil
		}
		var p map[string]any
		if err := json.Unmarshal(partition, &p); err != nil {
			return fmt.Errorf("invalid source partition: %w", err)
		}
		if _, listsACLs := p[aclsMember]; listsACLs { // as when a connector moves to another worker with its offsets
			return json.Unmarshal(offset, new(copiedACLs))
		}
		for _, name := range members {
			if _, ok := p[name].(string); !ok {
				return fmt.Errorf("the source partition must have the string member %q", name)
			}
		}
		if n, ok := p["partition"].(float64); numbered && (!ok || n < 0 || n > math.MaxInt32 || n != math.Trunc(n)) {
			return errors.New(`the source partition must have the member "partition", a partition number`)
		}
		o := storedOffset{Offset: math.MinInt64}
		err := json.Unmarshal(offset, &o)
		if err != nil || o.Offset > highest || o.Offset < 0 && (o.Offset != -1 || o.TopicID == "") {
			return fmt.Errorf(`the offset must have the member "offset", an integer from 0 to %d`, highest)
		}
		return nil
	}
}
