// Package rebalance defines how a coordinator reports the members for which a classic group's rebalance waits.
//
// If one consumer of fifty is busy with a long batch, the other 49 wait for it, but DescribeGroups lists all fifty
// alike. `ottla group explain` therefore adds ottlatag.Rebalance to its DescribeGroups request. Responses to other
// clients are unchanged.
//
// To run the main tests of this package:
//
//	go test ./internal/coord/group ./internal/client/explain
package rebalance

// Ask is the value of ottlatag.Rebalance in a request. The value is required because another client might use the tag
// number for its own purpose.
const Ask = "rebalance"

// Phase is what a coordinator waits for.
type Phase string

// The phases of a rebalance, in order.
const (
	// Delay is group.initial.rebalance.delay.ms, in which a new group waits for more members.
	Delay Phase = "delay"
	// Join is the wait for the JoinGroup request of every member.
	Join Phase = "join"
	// Assign is the wait for the group leader's SyncGroup request, which has the assignment.
	Assign Phase = "assign"
	// Sync is the wait for the SyncGroup requests of the remaining members. The group is already Stable.
	Sync Phase = "sync"
)

// Wait is the state of a classic group's rebalance.
type Wait struct {
	Phase Phase `json:"phase,omitempty"` // empty if the coordinator waits for nothing
	// RemainingMs is the time after which the coordinator ends the phase without the awaited members.
	RemainingMs int64    `json:"remaining_ms,omitempty"`
	Members     []Member `json:"members,omitempty"`
	// Pending is the number of new clients that have received a member ID, and have not yet joined with it.
	Pending int `json:"pending,omitempty"`
}

// Member is a member whose request the coordinator awaits.
type Member struct {
	ID     string `json:"id"`
	Client string `json:"client"`
	Host   string `json:"host"`
	Static bool   `json:"static,omitempty"`
	// SilentMs is the time since the member's last heartbeat, and SessionMs the time until its session expires if it
	// sends no more. Both are 0 if they are unknown.
	SilentMs  int64 `json:"silent_ms,omitempty"`
	SessionMs int64 `json:"session_ms,omitempty"`
}
