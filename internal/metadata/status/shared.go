package status

// Shared is the operation that checks whether brokers really use the same object store. Equal configs do not prove
// that: with ottla.tier.url=file:///tier on local disks, each broker has a store of its own, and a new leader cannot
// read the segments that its predecessor uploaded. The broker therefore writes an object, asks other brokers whether
// they see it, and deletes it.
//
// Shared takes a SharedRequest and returns a SharedResponse. `ottla doctor` calls it.
const Shared = "tier.shared"

// SharedRequest names the brokers to ask.
type SharedRequest struct {
	Brokers []int32 `json:"brokers"`
}

// SharedResponse lists the brokers that use another store. A broker whose check was inconclusive is not listed.
type SharedResponse struct {
	Apart []int32 `json:"apart,omitempty"`
}
