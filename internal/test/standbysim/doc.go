// Package standbysim simulates two clusters, of which one is the standby of the other. It has only tests.
//
// A seed chooses the clusters and their topics, and then what happens to them while applications write: crashes, power
// failures, cut and slow links, isolated brokers, unclean elections, deleted records and added partitions. An operator
// creates the standby, resynchronizes it, switches over, fails over and fails back, with the code of `ottla standby`.
// Each of those steps is also interrupted, or struck by a fault, after some request, and is then run again.
//
// A ledger has what the applications have sent, and what was acknowledged. The invariants are:
//
//	M1  After the faults, the copy equals the source at both isolation levels, and the groups have the same offsets.
//	    Otherwise it is stopped.
//	M2  A copy stops only for a cause that has happened.
//	M3  An offset that a standby has committed for a group is never beyond the mirror's records.
//	M4  A standby that is working has a recent checkpoint, and all records that were acknowledged before it. It is
//	    working soon after the faults, and a step that nothing disturbs succeeds.
//	M5  Each acknowledged, committed record is in its topic, once, and no aborted one is. So a switch-over loses and
//	    repeats nothing. A failover leaves behind only what was acknowledged after its checkpoint.
//	M6  After a failover, all partitions accept writes within 5 seconds.
//	M7  No offset and no producer ID is used twice, and a consumer that is beyond the copy reads each new record.
//	M8  No input is skipped. Unless a failover has kept all records, each has one output, transactions are whole, and
//	    the balances add up.
//	M9  A failback saves each record that the failover has left behind.
//	M10 A failback copies little more than the new records.
//
// TestDrills adds rehearsals, a second operator, a standby with its own settings, and an administrator who changes ACLs,
// quotas, configs and topics in the cluster that the applications use:
//
//	M11 In a switch-over, no topic accepts writes in both clusters.
//	M12 Both clusters come to have the last settings, and all records that their retention keeps. The standby's own
//	    settings stay in its cluster.
//
// An unclean election excuses the records that it may have removed, and their transactions. A topic that the plan of a
// failover names as left out may lack earlier records too, which the failback must save.
//
// On the seeded runtime (package bubble), a seed determines a run completely.
package standbysim
