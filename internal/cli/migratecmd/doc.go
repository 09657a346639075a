// Package migratecmd implements `ottla migrate`, which replaces the nodes of a running Apache Kafka cluster with
// Ottla nodes, one at a time. The commands observe the cluster (observe.go), ask package migrate for the next step,
// and carry it out (steps.go). Package baseline verifies that nothing was lost.
//
// To run the main tests of this package:
//
//	go test ./internal/cli
//	./test full ./compat -run Migration
package migratecmd
