package erasure

import "slices"

// ReceiptRequest is the request of ReceiptOperation.
type ReceiptRequest struct {
	ID ID `json:"id"`
}

// A Receipt lists the places that have had the records of an erasure. It is computed again for each request, so a place
// can become pending again, as when a broker goes down.
type Receipt struct {
	ID      ID       `json:"id"`
	Records int64    `json:"records"`
	Topics  []string `json:"topics"`
	Places  []Place  `json:"places"`
	// Deleted has the erasure's topics that have been deleted since, and that Topics lacks. A topic that cannot be
	// undeleted any more has only its ID.
	Deleted []string `json:"deleted,omitempty"`
}

// Complete reports whether no place is pending.
func (r Receipt) Complete() bool {
	return !slices.ContainsFunc(r.Places, func(p Place) bool { return p.Pending != "" })
}

// Kind is a kind of place, in the words that a receipt prints.
type Kind string

// The kinds of places that brokers report.
const (
	Disks   Kind = "disks"
	Tier    Kind = "tiered storage"
	Backups Kind = "backups"
	Standby Kind = "standby"
	// DeletedTopic is a topic that can be undeleted, and whose files therefore stay as they were.
	DeletedTopic Kind = "deleted topic"
)

// A Place is one line of a receipt.
type Place struct {
	Kind Kind `json:"kind"`
	// Name tells the places of a kind apart, such as "broker 2" or "orders-0". It may be empty.
	Name string `json:"name,omitempty"`
	// Pending says what is left and when it will go, or what an operator must do. It is empty if the place is done.
	Pending string `json:"pending,omitempty"`
}
