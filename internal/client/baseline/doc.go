// Package baseline checks that a migration from Apache Kafka has lost nothing. [Read] records the topics, configs,
// offsets and access rules of a cluster, with checksums of sampled records. [Verify] later compares the cluster with
// that record. Both only read, through the Kafka protocol; `ottla migrate` calls them.
//
// To run the main tests of this package:
//
//	go test ./internal/cli
//	./test full ./compat -run Migration
package baseline
