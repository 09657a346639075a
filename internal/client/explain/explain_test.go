package explain

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/human"
)

func at(n int64) *int64 { return &n }

// Each pair of group samples produces exactly the expected findings.
func TestGroupFindings(t *testing.T) {
	orders := func(p int32, committed *int64, start, stable, end int64, member string) admin.GroupPartition {
		return admin.GroupPartition{
			Topic:     "orders",
			Partition: p,
			Committed: committed,
			Start:     &start,
			Stable:    &stable,
			End:       &end,
			Member:    member,
		}
	}
	anna := admin.Member{
		ID:         "a",
		Client:     "anna",
		Host:       "h",
		Subscribed: []string{"orders"},
		Assigned:   admin.PartitionSet{"orders": {0}},
		Target:     admin.PartitionSet{"orders": {0}},
		Epoch:      5,
	}
	idle := admin.Member{ID: "b", Client: "bert", Host: "h", Subscribed: []string{"orders"}, Epoch: 5}
	lost := admin.Member{ID: "c", Client: "clara", Host: "h", Subscribed: []string{"nothing"}}
	holder := anna
	holder.Assigned = admin.PartitionSet{"orders": {0, 1}}
	holder.Epoch = 4
	waiter := idle
	waiter.Target = admin.PartitionSet{"orders": {1}}
	gone := admin.GroupPartition{Topic: "orders", Partition: 0, Committed: at(1), Member: "a"}

	stalls := stallReport{verdicts: map[model.TopicPartition]verdict{
		{Topic: "orders", Partition: 0}: {progress: stalled, waited: time.Minute, usual: 5 * time.Second},
		{Topic: "orders", Partition: 2}: {progress: stalled},
	}}

	for name, c := range map[string]struct {
		first, second admin.Group
		want          []string // the expected prefix of each finding
	}{
		"no findings": {
			admin.Group{
				State:      "Stable",
				Members:    []admin.Member{anna},
				Partitions: []admin.GroupPartition{orders(0, at(3), 0, 3, 3, "a")},
			},
			admin.Group{
				State:      "Stable",
				Members:    []admin.Member{anna},
				Partitions: []admin.GroupPartition{orders(0, at(3), 0, 3, 3, "a")},
			},
			nil,
		},
		"progressing": {
			admin.Group{
				State:      "Stable",
				Members:    []admin.Member{anna},
				Partitions: []admin.GroupPartition{orders(0, at(1), 0, 9, 9, "a")},
			},
			admin.Group{
				State:      "Stable",
				Members:    []admin.Member{anna},
				Partitions: []admin.GroupPartition{orders(0, at(3), 0, 9, 9, "a")},
			},
			[]string{"orders-0 is progressing: its committed offset has advanced to 3, with a remaining lag of 6."},
		},
		"stalled": {
			admin.Group{
				State:      "Stable",
				Members:    []admin.Member{anna},
				Partitions: []admin.GroupPartition{orders(0, at(3), 0, 9, 9, "a")},
			},
			admin.Group{
				State:      "Stable",
				Members:    []admin.Member{anna},
				Partitions: []admin.GroupPartition{orders(0, at(3), 0, 9, 9, "a")},
			},
			[]string{
				"orders-0: member a (client anna at h) owns it and is 6 records behind the end, " +
					"at the committed offset 3. " +
					"It is stalled: it has committed no new offset for 1m0s, although it usually commits every 5s.",
			},
		},
		"no members": {
			admin.Group{State: "Empty"},
			admin.Group{
				State: "Empty",
				Lag:   1,
				Partitions: []admin.GroupPartition{
					{Topic: "orders", End: at(4), Committed: at(3), Start: at(0), Lag: at(1)},
				},
			},
			[]string{"The group has no members, so it is not consuming; it is 1 record behind."},
		},
		"a rebalance": {
			admin.Group{
				State:      "PreparingRebalance",
				Members:    []admin.Member{lost},
				Partitions: []admin.GroupPartition{orders(0, at(1), 0, 3, 3, "")},
			},
			admin.Group{
				State:      "PreparingRebalance",
				Members:    []admin.Member{{ID: "a", Client: "anna", Host: "h"}},
				Partitions: []admin.GroupPartition{orders(0, at(1), 0, 3, 3, "")},
			},
			[]string{"The group is rebalancing (for at least 2s): it is waiting for its members to rejoin"},
		},
		"a rebalance's end": {
			admin.Group{State: "PreparingRebalance"},
			admin.Group{State: "CompletingRebalance", Members: []admin.Member{{ID: "a", Client: "anna", Host: "h"}}},
			[]string{
				"The group is rebalancing: all members have joined and are waiting for the group leader's " +
					"assignment. Members: a (client anna at h).",
			},
		},
		"a member has not revoked a partition": {
			admin.Group{State: "Reconciling", Type: admin.ConsumerGroup, Epoch: 5},
			admin.Group{
				State: "Reconciling", Type: admin.ConsumerGroup, Epoch: 5, Members: []admin.Member{holder, waiter},
				Partitions: []admin.GroupPartition{orders(0, at(3), 0, 3, 3, "a"), orders(1, at(3), 0, 3, 3, "a")},
			},
			[]string{
				"Member a (client anna at h) has not yet revoked orders:1, " +
					"which the target assignment gives to other members: its epoch is 4, and the group's is 5.",
				"Member b (client bert at h) is waiting for other members to revoke orders:1",
			},
		},
		"more members than partitions, and none for a topic": {
			admin.Group{State: "Stable"},
			admin.Group{
				State:      "Stable",
				Members:    []admin.Member{anna, idle, lost},
				Partitions: []admin.GroupPartition{orders(0, at(3), 0, 3, 3, "a")},
			},
			[]string{
				"Members are subscribed to topic nothing, which does not exist.",
				"Member b (client bert at h) has no partitions: its subscribed topics have 1 partition for 3 members.",
				"Member c (client clara at h) has no partitions: none of its subscribed topics exists.",
			},
		},
		"offsets outside of the log": {
			admin.Group{State: "Empty"},
			admin.Group{
				State:      "Stable",
				Members:    []admin.Member{anna},
				Partitions: []admin.GroupPartition{orders(0, at(3), 5, 9, 9, "a"), orders(1, at(10), 0, 9, 9, "a")},
			},
			[]string{
				"orders-0: the committed offset 3 is before the log start offset 5",
				"orders-1: the committed offset 10 is past the end offset 9",
			},
		},
		"an open transaction": {
			admin.Group{State: "Stable"},
			admin.Group{
				State:      "Stable",
				Members:    []admin.Member{anna},
				Partitions: []admin.GroupPartition{orders(0, at(3), 0, 3, 9, "a")},
			},
			[]string{"orders-0: read_committed consumers are blocked at offset 3 by an open transaction; the end offset is 9."},
		},
		"no leader, unassigned, never committed": {
			admin.Group{State: "Stable"},
			admin.Group{
				State:      "Stable",
				Members:    []admin.Member{anna},
				Partitions: []admin.GroupPartition{gone, orders(1, at(1), 0, 3, 3, ""), orders(2, nil, 0, 3, 3, "a")},
			},
			[]string{
				"orders-0: the end offset is unknown",
				"orders-1 has a lag of 2 records and is not assigned to any member.",
				"orders-2: member a (client anna at h) owns it but has never committed an offset; the partition has 3 records.",
			},
		},
		"the first commit": {
			admin.Group{
				State:      "Stable",
				Members:    []admin.Member{anna},
				Partitions: []admin.GroupPartition{orders(0, nil, 0, 9, 9, "a")},
			},
			admin.Group{
				State:      "Stable",
				Members:    []admin.Member{anna},
				Partitions: []admin.GroupPartition{orders(0, at(4), 0, 9, 9, "a")},
			},
			[]string{"orders-0 is progressing: its first committed offset is 4, with a lag of 5 records."},
		},
	} {
		found := compareSamples(&c.first, &c.second, 2*time.Second, stalls, func() *groupLog { return &groupLog{} })
		if len(found) != len(c.want) {
			t.Errorf("%s: %d findings, want %d: %v", name, len(found), len(c.want), found)
			continue
		}
		for i, f := range found {
			if !strings.HasPrefix(f.What, c.want[i]) {
				t.Errorf("%s: finding %d is\n%s\nwant\n%s", name, i, f.What, c.want[i])
			}
		}
	}
}

// The explanation of a transaction includes its state and when it times out.
func TestTransactionFindings(t *testing.T) {
	now := time.UnixMilli(1_700_000_100_000)
	for name, c := range map[string]struct {
		txn  admin.Transaction
		want string
	}{
		"open": {
			admin.Transaction{
				ID:        "till",
				State:     admin.TxnOngoing,
				TimeoutMs: 300_000,
				Started:   new(human.Timestamp(1_700_000_000_000)),
			},
			"It belongs to transactional id till and has been open since 2023-11-14T22:13:20.000Z (1m40s ago). " +
				"Its timeout is 5m0s, so it will be aborted at 2023-11-14T22:18:20.000Z unless it completes first.",
		},
		"overdue": {
			admin.Transaction{
				ID:          "till",
				State:       admin.TxnOngoing,
				TimeoutMs:   60_000,
				Started:     new(human.Timestamp(1_700_000_000_000)),
				Coordinator: 3,
			},
			"It belongs to transactional id till and has been open since 2023-11-14T22:13:20.000Z (1m40s ago). " +
				"Its timeout of 1m0s expired at 2023-11-14T22:14:20.000Z; " +
				"the coordinator, broker 3, aborts timed-out transactions every few seconds.",
		},
		"committing": {
			admin.Transaction{
				ID:          "till",
				State:       admin.TxnPrepareCommit,
				Started:     new(human.Timestamp(1)),
				Coordinator: 3,
				Partitions:  admin.PartitionSet{"orders": {0, 2}},
			},
			"It belongs to transactional id till and is being committed: the coordinator, broker 3, " +
				"is writing markers; partitions without a marker: orders:0,2.",
		},
	} {
		if got, _ := explainState(&c.txn, now); got != c.want {
			t.Errorf("%s:\n%s\nwant\n%s", name, got, c.want)
		}
	}
}

func TestAHiddenTransactionIsNotCalledHanging(t *testing.T) {
	o := admin.OpenTransaction{Hidden: true}
	o.Classify(nil)
	for _, text := range []string{o.Hanging, fmt.Sprint(explainOpen(&o, time.Now()))} {
		if strings.Contains(text, "abort") || !strings.Contains(text, "Describe on all transactional IDs") {
			t.Error(text)
		}
	}
}
