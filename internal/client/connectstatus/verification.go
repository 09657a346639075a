package connectstatus

import (
	"strings"

	"ottla.dev/ottla/internal/text/human"
)

// The states of a verification. Those of a table are the last three.
const (
	VerifyRunning  = "running"
	VerifyFailed   = "failed"
	VerifyCanceled = "canceled"
	VerifyEqual    = "equal"
	VerifyDiffers  = "different"
	// VerifyLimited means that no difference was found, but not everything could be compared.
	VerifyLimited = "limited"
)

// Verifications is the response to GET /connectors/NAME/verify.
type Verifications struct {
	// Latest is the one that was started last. It has no tables.
	Latest *Verification `json:"latest"`
	// Result is the last one that ran to its end.
	Result *Verification `json:"result"`
}

// A Verification is a comparison of a connector's tables with their topics. Times are in milliseconds since the epoch.
type Verification struct {
	ID       string `json:"id"`
	State    string `json:"state"`
	Repair   bool   `json:"repair,omitempty"`
	Started  int64  `json:"started"`
	Finished int64  `json:"finished,omitempty"`
	Error    string `json:"error,omitempty"` // why it has failed

	// Activity, Done, Total and Unit are as in Details.
	Activity string `json:"activity,omitempty"`
	Done     int64  `json:"done,omitempty"`
	Total    int64  `json:"total,omitempty"`
	Unit     string `json:"unit,omitempty"`

	KeyCounts
	// Tables starts with those that differ. MoreTables counts those that it leaves out.
	Tables     []VerifiedTable `json:"tables,omitempty"`
	MoreTables int             `json:"more_tables,omitempty"`
}

// KeyCounts is how many keys a verification has found of each kind. The copy is the topic of a source, or the table of
// a sink.
type KeyCounts struct {
	Equal     int64 `json:"equal"`
	Missing   int64 `json:"missing"` // from the copy
	Extra     int64 `json:"extra"`
	Different int64 `json:"different"`
	Changing  int64 `json:"changing"` // changed during the comparison, and not settled
	Repaired  int64 `json:"repaired"` // and then found equal
	// Pending counts the records that a sink had yet to write.
	Pending int64 `json:"pending"`
}

// A VerifiedTable is the result for one table.
type VerifiedTable struct {
	Table  string   `json:"table"`
	Topics []string `json:"topics"`
	State  string   `json:"state"`
	KeyCounts
	Keys   []DifferingKey `json:"keys,omitempty"`   // some of them
	Limits []string       `json:"limits,omitempty"` // what could not be compared
	Advice []string       `json:"advice,omitempty"`
}

// A DifferingKey is a key whose row is wrong in a copy, or was before a repair.
type DifferingKey struct {
	Key      string   `json:"key"`
	Kind     string   `json:"kind"` // missing, extra, duplicate or different
	Columns  []string `json:"columns"`
	Repaired bool     `json:"repaired"`
}

// Name returns the table, or its topic if no record has named the table.
func (t VerifiedTable) Name() string {
	if t.Table == "" {
		return strings.Join(t.Topics, ", ")
	}
	return t.Table
}

// Differences returns the number of keys that are wrong in the copy.
func (c KeyCounts) Differences() int64 { return c.Missing + c.Extra + c.Different }

// Add adds other counts.
func (c *KeyCounts) Add(other KeyCounts) {
	c.Equal += other.Equal
	c.Missing += other.Missing
	c.Extra += other.Extra
	c.Different += other.Different
	c.Changing += other.Changing
	c.Repaired += other.Repaired
	c.Pending += other.Pending
}

// Summary returns the counts that are not 0 in words.
func (c KeyCounts) Summary() string {
	parts := []string{human.Count(c.Equal, "row is", "rows are") + " equal"}
	add := func(n int64, singular, plural string) {
		if n > 0 {
			parts = append(parts, human.Count(n, singular, plural))
		}
	}
	add(c.Differences(), "key differs", "keys differ")
	add(c.Repaired, "key was repaired", "keys were repaired")
	add(c.Changing, "key changed meanwhile and was not compared", "keys changed meanwhile and were not compared")
	add(c.Pending, "record had yet to be written", "records had yet to be written")
	return strings.Join(parts, "; ")
}

// Progress returns what a running verification is doing.
func (v Verification) Progress() string {
	if v.Activity == "" {
		return "starting"
	}
	details := Details{Activity: v.Activity, Done: v.Done, Total: v.Total, Unit: v.Unit}
	return State{Details: details}.Detail()
}
