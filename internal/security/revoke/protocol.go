package revoke

// DescribeOperation takes a Query, and responds with the Use of a user on one broker. A broker that lacks the
// operation does not end sessions.
const DescribeOperation = "users.describe"

// Query is the request of DescribeOperation.
type Query struct {
	User string `json:"user"`
}

// Counts describes the sessions of a user on one node.
type Counts struct {
	Revocable int `json:"revocable"` // sessions that end with the user
	OfNodes   int `json:"of_nodes"`  // connections from other nodes, which stay open
	// OtherLogins has the mechanisms other than SCRAM with which the same name is logged in.
	OtherLogins []string `json:"other_logins,omitempty"`
}

// Use is the response of DescribeOperation. Its OtherLogins also has PLAIN if a listener has such a password for
// the name.
type Use struct {
	Counts
	// IsNodeLogin means that the broker itself logs in to other nodes as the user.
	IsNodeLogin bool `json:"is_node_login,omitempty"`
	// OwnsCallersToken means that the caller has logged in with a delegation token of the user.
	OwnsCallersToken bool `json:"owns_callers_token,omitempty"`
}
