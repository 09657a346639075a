package condition

// Trust lists the CAs that a listener of a node, or the clients of a service inside it, have loaded. It tells an
// operator's tool whether a replaced file has taken effect. Each certificate appears as its SHA-256 fingerprint.
type Trust struct {
	Of        string   `json:"of"`                  // such as "listener CLIENT" or "service connect"
	Presented []string `json:"presented,omitempty"` // the chains of its own certificates
	Trusted   []string `json:"trusted,omitempty"`   // its truststore
}
