package sql

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/syntax"
)

// Say a table has a row with the key 1, and the next record with that key is truncated JSON. Skipping the record would
// silently show the outdated row. So a broken record whose key can be read becomes a version of the row in which all
// other values are lost: they hold a marker with the cause. deletedColumn is lost too, because not even the row's
// existence is known, and even count(*) must fail. A later valid record or a tombstone replaces that version, and ends
// the error.

// loseRow marks the cells of a broken record as lost, and returns the marker. It returns NULL if the record can only be
// skipped. The error is from the schema registry.
func (t *tableDecoder) loseRow(r *kgo.Record, e engine.TableEvent, fault error) (value.Value, error) {
	level := severityOf(fault)
	setsRow := e.Kind == engine.Upsert || e.Kind == engine.MoveTo
	// The other severities need no lost row: the record changes nothing, loses only one value, or fails the whole
	// query.
	if !setsRow || (level != malformed && level != invalidValue) {
		return value.Value{}, nil
	}
	// The value may have left partial cells, so the primary key is taken from the Kafka key alone.
	if !t.keyIsRead {
		clear(t.cells)
		if err := t.readKey(r); decode.IsTemporary(err) {
			return value.Value{}, err
		}
	}
	if !t.keyIsRead || !t.hasKey() {
		return value.Value{}, nil
	}

	unknown := lost(fmt.Errorf("the record at offset %d of %s-%d is broken: %w; write its key again, or a tombstone, "+
		"or skip such records with --null-on-error", r.Offset, t.topic, r.Partition, fault))
	for i := range t.cells {
		if !slices.Contains(t.keys, i) {
			t.cells[i] = unknown
		}
	}
	return unknown, nil
}

func isLost(v value.Value) bool { return v.Kind == value.Bytea && strings.HasPrefix(v.S, lostPrefix) }

func gapError(cause string) error {
	return sqlstate.Errorf(sqlstate.DataException, "%s", syntax.Printable(cause))
}

// presenter returns engine.TableSpec.Present for a table without change events. The function replaces the lost values
// in an emitted row with NULL, and reports them.
func (l *latest) presenter(r *run) func(row value.Row, retract bool) {
	isFinal := !r.Follow && !l.history // no later record can bring a missing value
	p := r.problems
	return func(row value.Row, retract bool) {
		for i, v := range row {
			// Both markers are bytea values: a lost value, and a connector's placeholder that no earlier version has
			// filled.
			if v.Kind != value.Bytea {
				continue
			}
			cause, isBroken := strings.CutPrefix(v.S, lostPrefix)
			if isUnavailable(v) {
				cause = unavailableCause
			} else if !isBroken {
				continue
			}
			row[i] = value.Value{}
			switch {
			case isBroken && retract && l.history: // a replaced version stays in use
			case p.failing != nil: // the error counts only until the row is retracted
				p.failing.count(1, retract, gapError(cause))
			case isFinal || p.raises:
				p.fail(p.stoppedBy(gapError(cause)))
			case !retract:
				p.noteOfTable(l.span, valueMissing, cause)
			}
		}
	}
}
