package change

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// A target row belongs to the source table that has written it last. Several sources can share a target, as the shards
// or the partitions of a table do, while their keys are distinct. This file decides what a truncation may then remove,
// and when one source has overwritten another. A sink finds the owner of a row in its own way.

// maxWriters bounds the size of Writers, which sinks store. A table with daily partitions gains a source each day.
const maxWriters = 64

// A TableID identifies a captured table or collection. The shards of a table may differ only in the server.
type TableID struct {
	Server   string `json:"server,omitempty"`
	Database string `json:"db,omitempty"`
	Schema   string `json:"schema,omitempty"`
	Table    string `json:"table,omitempty"`
}

// TableID returns the table of an event.
func (s *Source) TableID() TableID {
	return TableID{Server: s.Server, Database: s.Database, Schema: s.Schema, Table: s.Table}
}

// String returns the name for messages, such as "public.orders of shop".
func (id TableID) String() string {
	name := strings.TrimPrefix(cmp.Or(id.Schema, id.Database)+"."+id.Table, ".")
	if id.Server == "" {
		return name
	}
	return name + " of " + id.Server
}

// A LogPosition orders the events of one server. All tables of a snapshot have the same position.
type LogPosition struct {
	File   string `json:"file,omitempty"`
	Offset int64  `json:"offset,omitempty"`
}

func (s *Source) logPosition() LogPosition { return LogPosition{File: s.File, Offset: s.Offset} }

func (p LogPosition) isAfter(other LogPosition) bool {
	// The number in the name of a binlog file can gain a digit.
	byFile := cmp.Or(cmp.Compare(len(p.File), len(other.File)), cmp.Compare(p.File, other.File))
	return cmp.Or(byFile, cmp.Compare(p.Offset, other.Offset)) > 0
}

// A Writer is a source of a target, with the positions of its first and its latest event.
type Writer struct {
	TableID
	First LogPosition `json:"first,omitzero"`
	Last  LogPosition `json:"last,omitzero"`
}

// Writers has the sources of one target. The zero value has none, and a sink can store the value as JSON.
type Writers struct {
	Tables []Writer `json:"tables,omitempty"`
	// More is set if the target also has sources that are not listed.
	More bool `json:"more,omitempty"`
}

func (w *Writers) find(id TableID) *Writer {
	for i := range w.Tables {
		if w.Tables[i].TableID == id {
			return &w.Tables[i]
		}
	}
	return nil
}

// Add notes an event that was applied to the target. It reports whether the target has gained a source.
func (w *Writers) Add(s *Source) bool {
	at := s.logPosition()
	switch known := w.find(s.TableID()); {
	case known != nil:
		if at.isAfter(known.Last) {
			known.Last = at
		}
		return false
	case len(w.Tables) < maxWriters:
		w.Tables = append(w.Tables, Writer{TableID: s.TableID(), First: at, Last: at})
		return true
	}
	gained := !w.More
	w.More = true
	return gained
}

// HasOthers reports whether the target may have rows of another source than id. Unless it has, no row needs an owner.
func (w *Writers) HasOthers(id TableID) bool {
	return w.More || slices.ContainsFunc(w.Tables, func(other Writer) bool { return other.TableID != id })
}

// Extent is what a truncate event removes from a target.
type Extent uint8

// The extents.
const (
	AllRows Extent = iota
	// OwnRows are the rows that the truncated table has written last. A sink that cannot find them removes nothing,
	// and rejects the event with a SharedTargetError.
	OwnRows
)

// Truncation returns what the truncation of a source removes.
func (w *Writers) Truncation(id TableID) Extent {
	if w.HasOthers(id) {
		return OwnRows
	}
	return AllRows
}

// A SharedTargetError is a truncation that was not applied, because it would remove the rows of other sources.
type SharedTargetError struct{ Truncated TableID }

func (e SharedTargetError) Error() string {
	return fmt.Sprintf("cannot apply the truncation of %s, because the table has rows of several source tables; "+
		"delete its rows from the table, and skip the record", e.Truncated)
}

// Claim is what it means that an event writes a key which has a row.
type Claim uint8

// The claims.
const (
	// Owns means that the row is from the event's own table.
	Owns Claim = iota
	// Succeeds means that the event's table may be the owner under a new name. The events do not show a rename, and a
	// table that was added to the capture later looks the same.
	Succeeds
	// Overwrites means that two tables have the same key, so that the target loses the row of one.
	Overwrites
)

// Claim judges an upsert of a key whose row belongs to owner. A deleted row has no owner, so a row can move from one
// partition or shard to another, if the sink has applied the delete.
func (w *Writers) Claim(owner TableID, code Code, s *Source) Claim {
	id := s.TableID()
	if id == owner {
		return Owns
	}
	first := s.logPosition()
	if known := w.find(id); known != nil {
		first = known.First
	}
	// A renamed table stays on its server, starts after the last event of its former name, and cannot insert a key
	// that it has.
	former := w.find(owner)
	if id.Server == owner.Server && former != nil && first.isAfter(former.Last) && code != Created {
		return Succeeds
	}
	return Overwrites
}

// Warning describes a claim other than Owns, with the remedy.
func (c Claim) Warning(owner, writer TableID) string {
	const remedy = "give each source table its own target, or add a field to the keys that distinguishes the tables"
	if c == Succeeds {
		return fmt.Sprintf("rows of %s have replaced rows of %s with the same keys; unless that table was renamed, %s",
			writer, owner, remedy)
	}
	return fmt.Sprintf("rows of %s have overwritten rows of %s with the same keys; %s", writer, owner, remedy)
}
