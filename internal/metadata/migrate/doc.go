// Package migrate holds the decisions of an in-place migration between Apache Kafka and Ottla. It is
// pure: package node performs the hand-over of the metadata quorum, and package migratecmd the other steps.
//
// Nodes change their program one at a time, and keep their properties and directories. The voters of
// the quorum never change, so static quorums (kraft.version 0) and dynamic ones migrate alike:
//
//	voter 1   Kafka ─▶ following ─────────────────▶ sealed ─▶ Ottla's quorum
//	voter 2   Kafka ────────────▶ following ──────▶ sealed ─▶ Ottla's quorum
//	voter 3   Kafka, the leader ─────▶ following ─▶ sealed ─▶ Ottla's quorum
//
// An Ottla voter that is following takes part in Kafka's Raft protocol: it replicates, acknowledges and votes, but
// never campaigns. When the last voter runs Ottla, all voters switch to Ottla's protocol together. In this hand-over
// (handover.go), each voter first seals its log: it leaves the quorum and records where the log ends. One voter then
// makes the Decision, which names the snapshot from which all continue. The way back is the same in reverse, and starts
// with a hand-over.
//
// A directory is fenced by a version in meta.properties that Kafka cannot parse. Without the fence, a service manager
// could restart Kafka on logs whose newest records are only in Ottla's write-ahead journal.
//
// Invariants:
//
//	M1  Kafka cannot start on a directory that Ottla may have written. The directory is fenced before
//	    Kafka stops, and released only in the stage Following, after its journal has been replayed.
//	M2  A sealed voter takes part in neither quorum, and its log does not change. Only a Decision that
//	    names its seal ends that stage.
//	M3  A Decision needs the seals of all voters, and only the voter with the most up-to-date log makes
//	    it. So there is one for each hand-over, it has every committed record, and the old quorum has
//	    ended before the new one starts.
//	M4  A voter deletes its old log only after it has stored the Decision and its snapshot durably.
//
// PlanForward and PlanBack (plan.go) derive the steps for one node from the observed state of the cluster and of the
// node's directories. The commands keep no other state, so they can be interrupted and run again.
package migrate
