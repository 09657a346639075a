package sim

import (
	"fmt"
	"testing"

	"ottla.dev/ottla/internal/test/seed"
)

// coverage counts how often the seeds of a test have exercised each situation. Without it, a change
// to the simulation or to the nodes could leave a check with nothing to check.
type coverage map[string]int

// The situations, in addition to those that struck and removedTombstones name.
const (
	journalAppends          = "appends made durable by the journal"
	returnedBeyondRetention = "replicas that returned after their next record had expired"
	resumedWrites           = "faults during which writes had to resume"
	steadyLeaders           = "faults during which no leader could move"
	rejectionSamples        = "health checks after 30 s of rejected writes"
	quietSamples            = "health checks without a fault"
)

// The situations of TestClusters.
const (
	cutsFromControllers    = "cuts between nodes and all controllers, among other faults"
	recreatedTopics        = "topics recreated while their replicas were cut off"
	rejectedWhileCutOff    = "writes that the old leader of such a topic rejected"
	uncleanElections       = "unclean elections under transactions"
	acceptedWithoutReplica = "losses accepted while a replica was absent"
	reportedLost           = "acknowledged records that were reported lost"
	restoredAborts         = "abort markers restored"
	restoredCommits        = "commit markers restored"
	unprovedOutcomes       = "transactions reported because their outcome could not be proved"
)

func lossSituations() []string {
	return []string{
		cutsFromControllers, recreatedTopics, rejectedWhileCutOff, uncleanElections, acceptedWithoutReplica,
		reportedLost, restoredAborts, restoredCommits, unprovedOutcomes,
	}
}

// The situations of TestOldDisks, in addition to those that restoredRole and startedAs name.
const (
	snapshotsWhileRunning = "snapshots of a running node"
	snapshotsAfterStop    = "snapshots after a clean stop"
	restartsAfterSnapshot = "restarts between the snapshot and the rollback"
	absentAfterSnapshot   = "nodes that went down between the snapshot and the rollback"
	othersRunning         = "rollbacks while the other nodes were running"
	othersStopped         = "rollbacks after the nodes were stopped in turn"
	othersCrashed         = "rollbacks after a power failure of all nodes"
	staleMajorities       = "runs in which a majority of the controllers lacked committed metadata"
	earlyWrites           = "runs with writes acknowledged before a sound in-sync replica was up"
	harmlessPartitions    = "partitions that had to recover without an operator"
	recoveredAlone        = "runs that needed no operator"
	keptServingMetadata   = "conflicts of the metadata in which the operator kept the serving side"
	keptExitedMetadata    = "conflicts of the metadata in which the operator kept a controller that had exited"
	keptBrokersMetadata   = "conflicts of the metadata in which the operator kept the copy of a broker"
	keptLeader            = "conflicts of a partition in which the operator kept the leader"
	keptFollower          = "conflicts of a partition in which the operator kept another replica"
	runsWithSetAside      = "runs that ended with set-aside records"
	unlistedSegments      = "runs in which the operator gave up remote segments that only the other side had listed"
	hangingTransactions   = "hanging transactions that the operator aborted"
	runsWithUploads       = "runs that ended with records in the object store"
	runsWithStrays        = "runs that ended with records in stray directories"
	onlyOnRestoredDisk    = "acknowledged records that only the restored node had"
	changedOutcomes       = "records whose outcome changed, because only the restored node had their marker"
	givenUpByOperator     = "acknowledged records that the operator gave up"
	reportedAsSetAside    = "other unreadable records, which only the events list as set aside"
	reportedByHealth      = "other unreadable records, whose loss health reported"
)

func restoredRole(roles string, voters int) string {
	return fmt.Sprintf("restored nodes with the roles %s; controllers: %d", roles, voters)
}

// startedAs names the place of the restored node among the starts of all nodes.
func startedAs(index, nodes int) string {
	place := "in between"
	switch index {
	case 0:
		place = "first"
	case nodes - 1:
		place = "last"
	}
	return "restored nodes that started " + place
}

func oldDiskSituations() []string {
	return []string{
		restoredRole("broker,controller", 3), restoredRole("broker,controller", 5), restoredRole("controller", 1),
		restoredRole("controller", 3), restoredRole("broker", 1), restoredRole("broker", 3),
		snapshotsWhileRunning, snapshotsAfterStop, restartsAfterSnapshot, absentAfterSnapshot,
		othersRunning, othersStopped, othersCrashed, startedAs(0, 3), startedAs(1, 3), startedAs(2, 3),
		staleMajorities, earlyWrites, harmlessPartitions, recoveredAlone, runsWithSetAside, runsWithUploads,
		keptServingMetadata, keptExitedMetadata, keptBrokersMetadata, keptLeader, keptFollower,
		onlyOnRestoredDisk, givenUpByOperator,
	}
}

// rareOldDiskSituations are counted, but need not occur.
func rareOldDiskSituations() []string {
	return []string{
		runsWithStrays, removedTombstones(part{compactedTopic, 0}), unlistedSegments, hangingTransactions,
		changedOutcomes, reportedByHealth, reportedAsSetAside,
	}
}

// addedPartition is counted like a kind of fault. Its target is that of the fault during which the
// partition is added.
const addedPartition = "added partition"

func struck(kind, target string) string { return kind + ": " + target }

func removedTombstones(p part) string { return fmt.Sprint("tombstones removed from ", p) }

// check requires the situations of TestPartialFailures.
func (c coverage) check(t *testing.T, seeds int) {
	situations := []string{
		journalAppends, removedTombstones(tablePart), removedTombstones(txnTablePart), returnedBeyondRetention,
		resumedWrites, steadyLeaders, rejectionSamples, quietSamples,
	}
	for _, target := range targets() {
		situations = append(situations, struck(addedPartition, target.name))
		for _, kind := range faultKinds() {
			situations = append(situations, struck(kind.name, target.name))
		}
	}
	c.require(t, seeds, situations)
}

func (c coverage) require(t *testing.T, seeds int, situations []string) {
	seed.RequireCoverage(t, seeds, c, situations)
}

// log prints the counts of situations that are not required.
func (c coverage) log(t *testing.T, situations []string) {
	for _, s := range situations {
		t.Logf("%8d %s", c[s], s)
	}
}

// checkJournalInUse checks that the write-ahead journal of every broker has made appends durable.
func (r *partialRun) checkJournalInUse() {
	for _, h := range r.brokers() {
		appends := h.counter("ottla_log_journal_appends_total")
		if appends == 0 {
			r.violation("node %d does not use its write-ahead journal", h.id)
		}
		r.covered[journalAppends] += appends
	}
}

// counter returns the sum of a counter's series on the host's running node.
func (h *host) counter(name string) (sum int) {
	families, err := h.node.Load().Metrics().Gather()
	if err != nil {
		h.w.violation("the metrics of node %d: %v", h.id, err)
	}
	for _, family := range families {
		if family.GetName() != name {
			continue
		}
		for _, m := range family.GetMetric() {
			sum += int(m.GetCounter().GetValue())
		}
	}
	return sum
}
