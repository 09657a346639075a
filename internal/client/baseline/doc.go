// Package baseline checks that a migration from Apache Kafka has lost nothing. [Read] records the topics, configs,
// offsets and access rules of a cluster, with checksums of sampled records. [Verify] later compares the cluster with
// that record. Both only read, through the Kafka protocol; `ottla migrate` calls them.
package baseline
