// Package standbycmd implements `ottla standby`, which manages a cluster's copy of another cluster: creating it, its
// status, failover and failback. The commands parse flags and print plans. Package standbyctl sends their requests,
// and package standby copies the records inside the brokers.
//
// To run the main tests of this package:
//
//	go test ./internal/test/commands
package standbycmd
