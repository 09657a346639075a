// Package migrator runs the controller of a node that `ottla migrate` has prepared, until the migration is finished. A
// cluster moves from Apache Kafka to Ottla one node at a time, but the two have different Raft protocols. So an Ottla
// controller first follows Kafka's quorum. When all voters run Ottla, they stop their logs and continue from one
// snapshot in Ottla's quorum. That is a hand-over, and the way back uses another. Package migrate decides each move,
// and a Migrator performs it and stores the stage.
//
// The node's broker must keep running while its controller is replaced, so the node has two parts:
//
//	host    the Node that node.Open returns. It locks the directories, and runs the broker as a node without
//	        the controller role would, with a copy of the metadata log in memory.
//	guest   a second Node, with only the controller listeners and the metadata log on disk. It is
//	        closed and rebuilt for each stage.
//
// The files:
//
//	the loop over the stages    migrator.go
//	the stored stage            record.go
//	the steps of a hand-over    handover.go
//	calls between the voters    peers.go, report.go
//	checks before a start       files.go, trial.go
//
// To run the main tests of this package:
//
//	go test ./internal/node -run 'Migrat|FencedController|TestCheck'
package migrator
