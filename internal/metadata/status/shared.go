package status

// Shared takes a SharedRequest and returns a SharedResponse. The broker writes an object, asks other brokers
// whether they see it, and deletes it.
const Shared = "tier.shared"

// SharedRequest names the brokers to ask.
type SharedRequest struct {
	Brokers []int32 `json:"brokers"`
}

// SharedResponse lists the brokers that use another store. It omits those that could not tell.
type SharedResponse struct {
	Apart []int32 `json:"apart,omitempty"`
}
