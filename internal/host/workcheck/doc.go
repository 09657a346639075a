// Package workcheck compares the work that a cluster has stored with what runs. Each connector, task, persistent query
// and Iceberg table becomes a condition.Part that is working, paused by a user, or reported with its cause.
//
// The list comes from the topics of Connect and SQL, and never from a service in the same process. It is therefore the
// same whether a service runs in this node, in another one, as a separate process, or not at all.
//
// It also reports a service's topic that has lost records or can lose them (loss_reader.go), or that no instance reads
// (unserved.go).
//
// The same list tells the brokers for which sinks and views they must keep records and offsets (jobs.go).
//
// Work whose topics a standby copies is paused, and those topics are not checked (paused.go).
//
// The rules are pure functions from one observation to assessments (the files *_rules.go). A history turns
// successive assessments into parts, and so hides the gaps of a normal restart or rebalance (history.go).
//
// A [Watcher] runs in each broker. The leader of a state topic's first partition reports its parts. The in-sync
// followers observe the work too, so that its history outlasts the leader (standby.go). A watcher only reads, with the
// broker's own principal. Without such topics it has neither a client nor a goroutine. `ottla doctor` applies the same
// rules to what the nodes do not report (doctor.go).
package workcheck
