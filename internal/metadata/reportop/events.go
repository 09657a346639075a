package reportop

import "ottla.dev/ottla/internal/kafka/destructive"

// EventsOperation takes an EventsRequest, and responds with the node's history of destructive events. The caller needs
// Describe on the cluster, and gets no entries of the topics that it may not describe. A broker passes a request for a
// dedicated controller on to that controller.
const EventsOperation = "node.events"

// EventsRequest names the node whose history is wanted.
type EventsRequest struct {
	Node int32 `json:"node"`
}

// EventsResponse has the entries, oldest first.
type EventsResponse struct {
	Entries []destructive.Entry `json:"entries,omitempty"`
}
