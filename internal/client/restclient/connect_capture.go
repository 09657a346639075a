package restclient

// A Capture is a source connector with its tables, as SQL needs to know it.
type Capture struct {
	Connector string
	// DefaultSchema is the schema, or the database, that a name without one means, or "" for the database's own choice.
	DefaultSchema string
	Tables        []CapturedTable      // all that the connector describes
	Needs         map[string]TableNeed // by topic
	// Adopted means that the capture's stored config does not record whether it has SQL tables, nor which of them were
	// dropped.
	Adopted bool
}

// A TableNeed is why a captured table should get a SQL table, if it has none.
type TableNeed int

// The needs. Only a request brings back a SQL table that a user has dropped.
const (
	TableNotNeeded    TableNeed = iota
	TableFollowed               // its topic is ready
	TableWithNewTopic           // its topic has just been created
	TableRequested              // a user has named it
)

// HasRequests reports whether a user has named a table.
func (c Capture) HasRequests() bool {
	for _, need := range c.Needs {
		if need == TableRequested {
			return true
		}
	}
	return false
}

// A Comparison is the JSON form of a connect.ColumnRule.
type Comparison struct {
	Column    string `json:"column"`
	Rule      string `json:"rule"`
	OnlyOrder bool   `json:"only_order,omitempty"`
}
