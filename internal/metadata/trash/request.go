package trash

import (
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

// This file defines the messages for deleted topics that can still be restored. They travel in two hops. For `ottla
// topic undelete orders`, the client sends an UndeleteRequest to any broker. Only the brokers know which logs still
// exist, so that broker collects their reports, and sends them to the controller in a Change. The controller then
// creates the topic again.

// The operations that clients call on any broker (package operation).
const (
	ListOperation     = "topic.deleted"  // ListRequest, ListResponse
	UndeleteOperation = "topic.undelete" // UndeleteRequest, UndeleteResponse
	EraseOperation    = "topic.erase"    // EraseRequest, ListResponse with the erased topics
)

// ListRequest asks for the deleted topics that the caller may describe.
type ListRequest struct {
	Names []string `json:"names,omitempty"` // none means all
	// Brief skips querying all brokers for their logs, so Bytes and Problem stay empty.
	Brief bool `json:"brief,omitempty"`
}

// ListResponse lists deleted topics, sorted by name and then by the time of their deletion.
type ListResponse struct {
	Topics []Deleted `json:"topics"`
}

// Deleted describes a deleted topic.
type Deleted struct {
	Name       string    `json:"name"`
	ID         string    `json:"id"`
	Partitions int       `json:"partitions"`
	Bytes      int64     `json:"bytes"` // of all replicas on the running brokers
	Deleted    time.Time `json:"deleted"`
	Deadline   time.Time `json:"deadline"`
	// Problem is the reason why the topic's records cannot come back now, if there is one.
	Problem string `json:"problem,omitempty"`
}

// UndeleteRequest asks to bring a topic back.
type UndeleteRequest struct {
	Name string `json:"name"`
	ID   string `json:"id,omitempty"` // required if several deleted topics have the name
	As   string `json:"as,omitempty"` // a new name
}

// UndeleteResponse describes a topic that has come back.
type UndeleteResponse struct {
	Name       string   `json:"name"`
	ID         string   `json:"id"`
	Partitions int      `json:"partitions"`
	Warnings   []string `json:"warnings,omitempty"`
}

// EraseRequest asks to delete for good, before their deadline, the deleted topics with the given name.
type EraseRequest struct {
	Name string `json:"name"`
	ID   string `json:"id,omitempty"` // selects one of them
}

// Change is a broker's request to the controller about one entry. One of its actions is set.
type Change struct {
	ID       model.UUID `json:"id"`
	Erase    bool       `json:"erase,omitempty"`
	Undelete *Undelete  `json:"undelete,omitempty"`
	Ended    *Ended     `json:"ended,omitempty"`
}

// Undelete is the action that brings a topic back.
type Undelete struct {
	Name string `json:"name"`
	// Deleted identifies the deletion that Holders describes, since a topic can be deleted again.
	Deleted time.Time `json:"deleted"`
	Holders []Holder  `json:"holders"`
}

// Ended is the action that records the outcome of a transaction whose marker cannot be written to the deleted topic.
// After an undelete, the leaders use it to end the transaction.
type Ended struct {
	Producer int64   `json:"producer"`
	Outcome  Outcome `json:"outcome"`
}

// ChangeResult is the controller's response to a Change.
type ChangeResult struct {
	Code     int16    `json:"code,omitempty"` // one of Kafka's error codes
	Message  string   `json:"message,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
}
