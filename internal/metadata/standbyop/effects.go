package standbyop

import "fmt"

// This file has the messages about settings that differ between a source and its standby. Say the source keeps a topic
// for a week, and the standby for a day. A promotion would then delete six days of records, so its plan lists that
// among its Effects, and the user must accept it. Ownership keeps one cluster's own settings from being copied to the
// other when the two swap roles.

// Effects describes how a plan changes the rights of clients and the retention of records.
type Effects struct {
	// Rights has a sentence for each right that a principal gains or loses.
	Rights []string `json:"rights,omitempty"`
	// Excess has a sentence for each denial or revocation of the source that does not apply here. A promotion with any
	// is executed only with AcceptRights.
	Excess []string `json:"excess_rights,omitempty"`
	// Losses has the records that would be kept for less time. A request with losses is executed only with AcceptLoss.
	Losses []Loss `json:"losses,omitempty"`
}

// A Loss describes records that a topic keeps now, and may delete after a plan.
type Loss struct {
	Topic   string `json:"topic"`
	Records string `json:"records"`
	// Config is the cause, with its values now and after the plan. It is empty if the plan itself removes the records.
	Config string `json:"config,omitempty"`
	Before string `json:"before,omitempty"`
	After  string `json:"after,omitempty"`
}

func (l Loss) String() string {
	if l.Config == "" {
		return fmt.Sprintf("topic %s loses %s", l.Topic, l.Records)
	}
	return fmt.Sprintf("topic %s goes from %s=%s to %s, which deletes %s",
		l.Topic, l.Config, l.Before, l.After, l.Records)
}

// Refusal returns the message for a plan that is not executed because of its losses. There must be at least one loss.
func (e Effects) Refusal() string {
	text := "records would be kept for less time: " + e.Losses[0].String()
	if len(e.Losses) > 1 {
		text += fmt.Sprintf(" (and %d more)", len(e.Losses)-1)
	}
	return text
}

// RightsRefusal returns the message for a plan that is not executed because of its Excess, which must not be empty.
func (e Effects) RightsRefusal() string {
	text := "clients would have rights that the source denies: " + e.Excess[0]
	if len(e.Excess) > 1 {
		text += fmt.Sprintf(" (and %d more)", len(e.Excess)-1)
	}
	return text
}

// OwnershipRequest asks a standby for its Ownership.
type OwnershipRequest struct {
	Name string `json:"name"`
}

// Ownership lists which ACLs, quotas and group configs a standby shared with its source when it last copied them, and
// which were its own. When the former source becomes the standby, it follows changes of the shared settings, and does
// not copy the others. The keys are the kinds of settings (docs/formats/standby.md).
type Ownership map[string]OwnedSettings

// OwnedSettings has the digests of the settings of one kind.
type OwnedSettings struct {
	// Shared has the settings that the source had.
	Shared []string `json:"shared,omitempty"`
	// Own has the settings that only the standby's cluster had.
	Own []string `json:"own,omitempty"`
}
