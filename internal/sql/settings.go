package sql

import (
	"encoding/json"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file reads the options of a persistent query, as in CREATE MATERIALIZED VIEW v WITH (partitions = 4, grace = '5
// seconds') AS …. An unknown option is an error, so a misspelling cannot silently leave the default. An interval other
// than 0 needs a unit, because 5000 could be meant as milliseconds, and would be read as seconds.

// Settings are the options of a persistent query, in the form in which the catalog stores them.
type Settings struct {
	Partitions        int32 `json:"partitions"`
	ReplicationFactor int16 `json:"replication_factor,omitempty"` // 0 for the broker's default
	// Grace says how far the watermark stays behind the newest event time.
	Grace int64 `json:"grace_ms"`
	// Idle says after how long a silent partition stops holding the watermark back.
	Idle      int64 `json:"idle_ms"`
	Retention int64 `json:"retention_ms,omitempty"` // of an append-only view; 0 for no limit

	// corrections is for how long late rows correct closed windows: 0 for final results, and negative if the
	// option is not set. The steps of the plan store it.
	corrections int64
}

// maxPartitions limits the partitions of a persistent query.
const maxPartitions = 10000

// options calls the function of each option with its value.
func (b *binder) options(given []syntax.Option, known map[string]func(syntax.Name)) {
	seen := map[string]bool{}
	for _, o := range given {
		switch name := strings.ToLower(o.Name.Text); {
		case known[name] == nil:
			b.failAs(sqlstate.InvalidParameterValue, o.Name.Span, "unknown option %q: expected one of %s",
				o.Name.Text, strings.Join(slices.Sorted(maps.Keys(known)), ", "))
		case seen[name]:
			b.fail(o.Name.Span, "duplicate option %q", o.Name.Text)
		default:
			seen[name] = true
			known[name](o.Value)
		}
	}
}

// settings parses the options of a statement. grace and idle are the session's defaults.
func (b *binder) settings(given []syntax.Option, grace, idle time.Duration) Settings {
	s := Settings{Grace: grace.Milliseconds(), Idle: idle.Milliseconds(), corrections: -1}
	count := func(v syntax.Name, most int) int {
		n, err := strconv.Atoi(v.Text)
		if err != nil || n < 1 || n > most {
			b.failAs(sqlstate.InvalidParameterValue, v.Span,
				"invalid number %q: expected an integer from 1 to %d", v.Text, most)
		}
		return n
	}
	duration := func(into *int64, least int64) func(syntax.Name) {
		return func(v syntax.Name) {
			d, ok := value.Cast(value.String(v.Text), value.Interval)
			*into = d.N
			// Retention has a minimum of 1, because its stored 0 means no limit.
			if v.Text == "0" && least == 0 {
				*into = 0
				return
			}
			_, err := strconv.ParseFloat(v.Text, 64)
			lacksUnit := err == nil                                  // the cast would read it as seconds
			overflows := d.N > math.MaxInt64/int64(time.Millisecond) // as a time.Duration
			if !ok || d.N < least || lacksUnit || overflows {
				b.failAs(sqlstate.InvalidParameterValue, v.Span,
					"invalid interval %q: expected a time such as '5 seconds'", v.Text)
			}
		}
	}
	b.options(given, map[string]func(syntax.Name){
		"partitions":         func(v syntax.Name) { s.Partitions = int32(count(v, maxPartitions)) },
		"replication_factor": func(v syntax.Name) { s.ReplicationFactor = int16(count(v, math.MaxInt16)) },
		"grace":              duration(&s.Grace, 0),
		"idle":               duration(&s.Idle, 0),
		"corrections":        duration(&s.corrections, 0),
		keyOption:            func(syntax.Name) {}, // see declaredKey
		"retention":          duration(&s.Retention, 1),
		nullOnErrorOption:    func(v syntax.Name) { b.booleanOption(v) }, // see isNullOnError
	})
	return s
}

func (b *binder) booleanOption(v syntax.Name) bool {
	on, ok := value.Cast(value.String(v.Text), value.Boolean)
	if !ok {
		b.failAs(sqlstate.InvalidParameterValue, v.Span, "invalid value %q: expected true or false", v.Text)
	}
	return on.IsTrue()
}

// nullOnErrorOption is Options.NullOnError for one view.
const nullOnErrorOption = "null_on_error"

func isNullOnErrorOption(o syntax.Option) bool {
	return strings.EqualFold(o.Name.Text, nullOnErrorOption)
}

// isNullOnError returns the option null_on_error of a view, or else the session's setting. It ignores an invalid value,
// which settings reports later: binding depends on the option, and runs first.
func isNullOnError(s syntax.Statement, ofSession bool) bool {
	i := slices.IndexFunc(s.Options, isNullOnErrorOption)
	if i < 0 {
		return ofSession
	}
	on, _ := value.Cast(value.String(s.Options[i].Value.Text), value.Boolean)
	return on.IsTrue()
}

// ExplicitStatement returns a view's statement in a form that creates the same view in any session. It adds the option
// null_on_error if the stored plan has that behavior without the option, as from the session.
func ExplicitStatement(s syntax.Statement, plan json.RawMessage) string {
	isLenient := s.Kind == syntax.CreateView && !Raises(plan)
	if !isLenient || slices.ContainsFunc(s.Options, isNullOnErrorOption) {
		return s.Source[s.Start:s.End]
	}
	return s.WithOption(nullOnErrorOption + " = true")
}

// Raises reports whether a stored plan was made without Options.NullOnError. An unreadable plan has that default.
func Raises(plan json.RawMessage) bool {
	var stored struct {
		Raises bool `json:"raises"`
	}
	return json.Unmarshal(plan, &stored) != nil || stored.Raises
}
