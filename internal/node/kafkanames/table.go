package kafkanames

import "ottla.dev/ottla/internal/metadata/image"

// alertRows returns the metrics of Strimzi's broker alerts, which every node serves.
func alertRows() []row {
	return []row{
		{
			name:   "kafka_server_replicamanager_underreplicatedpartitions",
			help:   "Partitions led by this broker whose ISR is smaller than their replication factor.",
			series: sumOverReplicas(replica.underReplicated),
		},
		{
			name:   "kafka_server_replicamanager_underminisrpartitioncount",
			help:   "Partitions led by this broker whose ISR is smaller than min.insync.replicas.",
			series: own("ottla_replicas_under_min_isr"),
		},
		{
			name:   "kafka_controller_kafkacontroller_activecontrollercount",
			help:   "1 on the active controller, 0 on the other controllers.",
			series: own(activeMetric),
		},
		{
			name:   "kafka_controller_kafkacontroller_offlinepartitionscount",
			help:   "Partitions without a leader, according to this controller.",
			series: countPartitions(func(p *image.Partition) bool { return p.Leader < 0 }),
		},
		{
			name:   "kafka_log_logmanager_offlinelogdirectorycount",
			help:   "Offline log directories of this broker.",
			series: own("ottla_log_dirs_offline"),
		},
	}
}

// brokerRows returns the other metrics that dashboards take from Kafka's nodes.
func brokerRows() []row {
	const isrChanges = "ottla_isr_changes_total"
	ofPartition := []string{"topic", "partition"}
	return []row{
		{
			name:   "kafka_server_kafkaserver_brokerstate",
			help:   "1 before the broker is registered, 2 while it is fenced, 3 while it runs, 6 in its shutdown.",
			series: brokerState,
		},
		{
			name:   "kafka_server_replicamanager_partitioncount",
			help:   "Replicas on this broker.",
			series: own("ottla_replicas"),
		},
		{
			name:   "kafka_server_replicamanager_leadercount",
			help:   "Partitions that this broker leads.",
			series: own("ottla_replicas_leading"),
		},
		{
			name:   "kafka_server_replicamanager_isrshrinks",
			help:   "Times that the ISR of a partition led by this broker has shrunk.",
			meter:  true,
			series: ownWhere(isrChanges, "change", "shrink"),
		},
		{
			name:   "kafka_server_replicamanager_isrexpands",
			help:   "Times that the ISR of a partition led by this broker has grown.",
			meter:  true,
			series: ownWhere(isrChanges, "change", "expand"),
		},
		{
			name:   "kafka_controller_kafkacontroller_preferredreplicaimbalancecount",
			help:   "Partitions that their preferred replica does not lead, according to this controller.",
			series: countPartitions(func(p *image.Partition) bool { return !hasPreferredLeader(p) }),
		},
		{
			name:   "kafka_controller_controllerstats_uncleanleaderelections",
			help:   "Unclean elections that made this broker the leader. In Kafka, the controller counts them.",
			meter:  true,
			series: own("ottla_unclean_elections_total"),
		},
		topicMeter("bytesin", "Bytes of records appended as the leader.", "ottla_topic_bytes_in_total"),
		topicMeter("bytesout", "Bytes of records sent to consumers.", "ottla_topic_bytes_out_total"),
		topicMeter("messagesin", "Records appended as the leader.", "ottla_topic_records_in_total"),
		topicMeter("totalproducerequests", "Writes to partitions, including failed ones.",
			"ottla_topic_writes_total", "ottla_topic_writes_failed_total"),
		topicMeter("failedproducerequests", "Writes to partitions that failed.", "ottla_topic_writes_failed_total"),
		topicMeter("totalfetchrequests",
			"Reads of partitions that failed or gave a consumer records. Kafka also counts empty ones and followers'.",
			"ottla_topic_reads_total", "ottla_topic_reads_failed_total"),
		topicMeter("failedfetchrequests", "Reads of partitions that failed.", "ottla_topic_reads_failed_total"),
		{
			name:   "kafka_log_log_size",
			help:   "Size in bytes of the replica on this broker.",
			labels: ofPartition,
			series: own("ottla_partition_log_bytes", ofPartition...),
		},
		{
			name:   "kafka_cluster_partition_underminisr",
			help:   "1 on the leader if the ISR is smaller than min.insync.replicas, otherwise 0.",
			labels: ofPartition,
			series: eachReplica(replica.underMinISR),
			keep:   largestFirst,
		},
		{
			name:   "kafka_cluster_partition_atminisr",
			help:   "1 on the leader if the ISR has exactly min.insync.replicas members, otherwise 0.",
			labels: ofPartition,
			series: eachReplica(replica.atMinISR),
			keep:   largestFirst,
		},
		{
			name:   "kafka_cluster_partition_replicascount",
			help:   "The replication factor on the leader, 0 on a follower.",
			labels: ofPartition,
			series: eachReplica(replica.replicasCount),
			keep:   largestFirst,
		},
		{
			name:   "kafka_network_requestmetrics_requests",
			help:   "Requests received.",
			meter:  true,
			labels: []string{"request"},
			series: byRequest(own("ottla_requests_total", "api")),
		},
		{
			name:   "kafka_network_requestmetrics_errors",
			help:   "Error codes in responses, except NONE.",
			meter:  true,
			labels: []string{"request", "error"},
			series: byRequest(own("ottla_request_errors_total", "api", "error")),
		},
		{
			name:   "kafka_network_requestmetrics_totaltimems",
			help:   "Milliseconds from the start of a recent request to its response, estimated from a histogram.",
			labels: []string{"request", "quantile"},
			series: byRequest(latencyQuantiles),
		},
	}
}

// topicMeter returns a meter of BrokerTopicMetrics that is the sum of some of Ottla's counters. As in Kafka, it has a
// series for each topic, and one without a label for all topics.
func topicMeter(name, help string, counters ...string) row {
	return row{
		name:   "kafka_server_brokertopicmetrics_" + name,
		help:   help,
		meter:  true,
		labels: []string{"topic"},
		series: func(s *scrape) []series {
			byTopic := sumBy(s.metrics(counters...), "topic")
			if len(byTopic) == 0 {
				return nil
			}
			return append(byTopic, series{value: total(byTopic)})
		},
	}
}

// exporterRows returns the metrics of kafka_exporter. That is one process for a whole cluster, so only one node serves
// each series: the active controller, the partition's leader or the group's coordinator.
func exporterRows() []row {
	ofPartition := []string{"topic", "partition"}
	ofCommit := []string{"consumergroup", "topic", "partition"}
	return []row{
		{name: "kafka_brokers", help: "Brokers that are not fenced.", series: brokerCount},
		{
			name:   "kafka_broker_info",
			help:   "1 for each broker that is not fenced, with the address of its first listener.",
			labels: []string{"id", "address"},
			series: brokerInfo,
		},
		{
			name:   "kafka_topic_partitions",
			help:   "Partitions of the topic.",
			labels: []string{"topic"},
			series: partitionCounts,
			keep:   largestFirst,
		},
		{
			name:   "kafka_topic_partition_replicas",
			help:   "Replicas of the partition.",
			labels: ofPartition,
			series: eachPartition(func(p *image.Partition) int { return len(p.Replicas) }),
			keep:   byLabels,
		},
		{
			name:   "kafka_topic_partition_in_sync_replica",
			help:   "In-sync replicas of the partition.",
			labels: ofPartition,
			series: eachPartition(func(p *image.Partition) int { return len(p.ISR) }),
			keep:   smallestFirst,
		},
		{
			name:     "kafka_topic_partition_leader",
			help:     "ID of the broker that leads the partition.",
			labels:   ofPartition,
			series:   leaders,
			keep:     byLabels,
			hasNoSum: true,
		},
		{
			name:   "kafka_topic_partition_leader_is_preferred",
			help:   "1 if the preferred replica leads the partition, otherwise 0.",
			labels: ofPartition,
			series: eachPartition(func(p *image.Partition) int { return oneIf(hasPreferredLeader(p)) }),
			keep:   smallestFirst,
		},
		{
			name:   "kafka_topic_partition_under_replicated_partition",
			help:   "1 if a replica of the partition is not in sync, otherwise 0.",
			labels: ofPartition,
			series: eachPartition(func(p *image.Partition) int { return oneIf(len(p.ISR) < len(p.Replicas)) }),
			keep:   largestFirst,
		},
		// Dashboards take the rates of offsets, so the choice of their series must not depend on the values.
		{
			name:   "kafka_topic_partition_current_offset",
			help:   "High watermark of the partition.",
			labels: ofPartition,
			series: highWatermarks,
			keep:   byLabels,
		},
		{
			name:   "kafka_topic_partition_oldest_offset",
			help:   "Log start offset of the partition.",
			labels: ofPartition,
			series: startOffsets,
			keep:   byLabels,
		},
		{
			name:   "kafka_consumergroup_current_offset",
			help:   "The group's committed offset.",
			labels: ofCommit,
			series: committedOffsets,
			keep:   byLabels,
		},
		{
			name:   "kafka_consumergroup_lag",
			help:   "Offsets between the group's committed offset and the high watermark.",
			labels: ofCommit,
			series: lags,
			keep:   largestFirst,
		},
		{
			name:   "kafka_consumergroup_current_offset_sum",
			help:   "The group's committed offsets, summed over the topic's partitions.",
			labels: []string{"consumergroup", "topic"},
			series: sumOverPartitions(committedOffsets),
			keep:   byLabels,
		},
		{
			name:   "kafka_consumergroup_lag_sum",
			help:   "The group's lag, summed over the topic's partitions for which it is known.",
			labels: []string{"consumergroup", "topic"},
			series: sumOverPartitions(lags),
			keep:   largestFirst,
		},
		{
			name:   "kafka_consumergroup_members",
			help:   "Members of the group.",
			labels: []string{"consumergroup"},
			series: groupMembers,
			keep:   smallestFirst,
		},
	}
}
