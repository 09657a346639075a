package standbyop

import "fmt"

// Effects is what a plan changes for clients, besides the cluster that they use.
type Effects struct {
	// Rights has a sentence for each right that a principal gains or loses.
	Rights []string `json:"rights,omitempty"`
	// Losses has what would be kept for less time. A request with any is executed only with AcceptLoss.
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

// Refusal returns why a plan with losses is not executed.
func (e Effects) Refusal() string {
	text := "records would be kept for less time: " + e.Losses[0].String()
	if len(e.Losses) > 1 {
		text += fmt.Sprintf(" (and %d more)", len(e.Losses)-1)
	}
	return text
}

// OwnershipRequest asks a standby for its Ownership.
type OwnershipRequest struct {
	Name string `json:"name"`
}

// Ownership describes the ACLs, quotas and group configs of a standby's cluster as of its last copy of them.
// The former source needs it to become the standby. Its keys are the kinds of settings (docs/formats/standby.md).
type Ownership map[string]OwnedSettings

// OwnedSettings has the digests of the settings of one kind.
type OwnedSettings struct {
	// Shared has the settings that the source had.
	Shared []string `json:"shared,omitempty"`
	// Own has the settings that only the standby's cluster had.
	Own []string `json:"own,omitempty"`
}
