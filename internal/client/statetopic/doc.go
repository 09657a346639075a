// Package statetopic keeps a service's state in a compacted topic, and a copy of it in the memory of each instance.
// The schema registry, Connect, SQL and the Iceberg catalog use it. It works with any Kafka cluster.
//
//   - [Prepare] creates the topic and validates it; [Check] only validates it.
//   - A [Follower] passes each committed record to the state's owner once. [Read] does that up to the present end.
//   - A [Writer] commits a change only if it was decided on the current state.
//   - [Follower.Problem] and an [Outage] report to the service's health that it cannot use a topic.
//
// # Replicas
//
// A new topic gets the replicas that its [Spec] names. Otherwise it gets three, or one on each broker of a smaller
// cluster, which Ottla's controller raises as brokers join. A cluster that is starting looks like a smaller one, so the
// brokers' stated settings are the minimum, and creation waits until enough brokers are up; see replicas.go.
//
// # Fencing
//
// There is no leader. All instances write with one transactional ID: an instance initializes the ID, which fences the
// previous writer, reads to the end of the topic, decides, and commits. A decision that rests on an outdated state
// therefore cannot commit, however long its instance stalls.
//
// # Lost records
//
// A record that was applied cannot be taken back. A follower therefore stops for good, with a [LostError], when its
// topic is truncated, deleted or created again, and when retention or DeleteRecords removes a record that it has not
// read or that is the latest of its key.
//
// A reader that starts after a loss reports a [Gap] if the topic has lost its first offsets, or has the record that
// [MarkLoss] writes, until an operator accepts that. [Follower.KeepWitness] writes that record if the topic lacks what
// an earlier instance has read. A service may have more exact evidence of its own. See docs/formats/state.md.
//
// All methods are safe for concurrent use. conformance_test.go has the cases that every service must pass.
package statetopic
