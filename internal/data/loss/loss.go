// Package loss keeps the lasting warnings of a connector that copies partitions: its target lacks records, or has some
// that their topic has lost. Sinks and MirrorMaker store a Ledger with each partition's offset, so that no restart
// gets past a loss without its warning. docs/formats/connect.md has the format.
//
// An operator accepts the losses so far by giving AcceptProperty a new number. Unlike a switch, a number that stays in
// the config hides no later loss.
package loss

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// AcceptProperty is the connector property whose change ends the warnings.
const AcceptProperty = "ottla.accept.loss"

const (
	prefix = "ottla1:"
	// maxBytes is the default of the brokers' offset.metadata.max.bytes.
	maxBytes        = 4096
	maxKinds        = 8
	maxKindRunes    = 32
	maxMessageRunes = 500
	// otherKind takes the warnings for which a ledger has no room.
	otherKind = "other"
)

// A Ledger has the warnings of one partition. The zero value has none.
type Ledger struct {
	// Accepted is the value of AcceptProperty under which the warnings arose.
	Accepted int64     `json:"accepted,omitempty"`
	Warnings []Warning `json:"warnings,omitempty"`
	// Adopted means that a sink's offset was committed without a ledger, and that no task has checked it yet.
	Adopted bool `json:"adopted,omitempty"`
	// CompleteMs is a time, in Unix milliseconds, at which a sink that keeps a table could not have missed a tombstone
	// after its offset. It is 0 if that is unknown, or if the sink has written nothing of the partition.
	CompleteMs int64 `json:"complete,omitempty"`
	// Lineage is a random ID for a sink that also stores its offsets in its target. A tool that sets the offset erases
	// the ledger, so a new ID tells the sink to write the records again.
	Lineage string `json:"lineage,omitempty"`
}

// A Warning describes the latest loss of one kind.
type Warning struct {
	Kind    string `json:"kind"`
	Message string `json:"message"`
	Several bool   `json:"several,omitempty"` // it has replaced another one
}

// Open returns a stored ledger for a task whose AcceptProperty is number. The text of any other program is an empty
// ledger. If the number is new, the ledger has no warnings, and accepts is true.
func Open(stored string, number int64) (_ Ledger, accepts bool) {
	var l Ledger
	text, isLedger := strings.CutPrefix(stored, prefix)
	if !isLedger || json.Unmarshal([]byte(text), &l) != nil {
		return Ledger{Accepted: number}, false
	}
	// Removing the property accepts nothing.
	if number != 0 && number != l.Accepted {
		return Ledger{Accepted: number, Lineage: l.Lineage}, true
	}
	l.Accepted = number
	return l, false
}

// IsLedger reports whether a stored text is a ledger, and not that of another program.
func IsLedger(stored string) bool { return strings.HasPrefix(stored, prefix) }

// String returns the ledger for Open. It shortens the messages until the text fits into an offset's metadata.
func (l Ledger) String() string {
	l.Warnings = slices.Clone(l.Warnings)
	for runes := maxMessageRunes; ; runes /= 2 {
		for i, w := range l.Warnings {
			l.Warnings[i].Message = fmt.Sprintf("%.*s", runes, w.Message)
		}
		text, _ := json.Marshal(l) // strings and numbers always encode
		if len(prefix)+len(text) <= maxBytes || runes == 0 {
			return prefix + string(text)
		}
	}
}

// Add records a loss, and reports whether the ledger has changed.
func (l *Ledger) Add(kind, message string) bool {
	added := Warning{
		Kind:    fmt.Sprintf("%.*s", maxKindRunes, kind),
		Message: fmt.Sprintf("%.*s", maxMessageRunes, message),
	}
	if !l.Has(added.Kind) && len(l.Warnings) >= maxKinds {
		added.Kind = otherKind
	}
	i := l.index(added.Kind)
	switch {
	case i < 0:
		l.Warnings = append(l.Warnings, added)
	case l.Warnings[i].Message == added.Message: // a restart has found it again
		return false
	default:
		added.Several = true
		l.Warnings[i] = added
	}
	return true
}

// Has reports whether the ledger has a warning of a kind.
func (l Ledger) Has(kind string) bool { return l.index(kind) >= 0 }

// Remove ends the warning of a kind.
func (l *Ledger) Remove(kind string) {
	l.Warnings = slices.DeleteFunc(l.Warnings, func(w Warning) bool { return w.Kind == kind })
}

func (l Ledger) index(kind string) int {
	return slices.IndexFunc(l.Warnings, func(w Warning) bool { return w.Kind == kind })
}

// Messages returns the warnings for a task's status. Each says how it ends.
func (l Ledger) Messages() (messages []string) {
	for _, w := range l.Warnings {
		text := w.Message
		if w.Several {
			text += ". The worker's log has earlier cases"
		}
		text += ". To end this warning and accept the target as it is, " + HowToAccept(l.Accepted)
		messages = append(messages, text)
	}
	return messages
}

// HowToAccept returns the instruction for a connector whose AcceptProperty is number.
func HowToAccept(number int64) string { return fmt.Sprintf("set %s=%d", AcceptProperty, number+1) }
