package postgres

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/java"
)

// maxRequestBytes bounds the waiting requests, which are part of each offset.
const maxRequestBytes = 256 << 10

// requests are the incremental snapshots that signals have asked for. A value is part of offsets,
// so it never changes. It is nil if there are none.
type requests struct {
	Tables []request `json:"tables"` // the first is being read
	Paused bool      `json:"paused,omitempty"`

	Order string   `json:"order,omitempty"` // identifies the sort key
	After []string `json:"after,omitempty"` // the sort key of the last row that was read
	Last  []string `json:"last,omitempty"`  // the highest sort key when the reading began
	Rows  int64    `json:"rows,omitempty"`
}

type request struct {
	Schema string `json:"schema"`
	Table  string `json:"table"`
	Filter string `json:"filter,omitempty"`
	Key    string `json:"key,omitempty"` // a column that stands in for a missing primary key
}

func (r request) id() cdc.TableID { return cdc.TableID{Namespace: r.Schema, Name: r.Table} }

// withTables replaces the tables. It keeps the progress if the first stays the same.
func (q requests) withTables(tables []request) *requests {
	if len(tables) == 0 {
		return nil
	}
	if len(q.Tables) == 0 || q.Tables[0] != tables[0] {
		q = requests{Paused: q.Paused}
	}
	q.Tables = tables
	return &q
}

// next returns the requests that remain after the first.
func (q requests) next() *requests { return requests{Paused: q.Paused}.withTables(q.Tables[1:]) }

// signalData is the column data of a signal.
type signalData struct {
	Type        string   `json:"type"`
	Collections []string `json:"data-collections"`
	Conditions  []struct {
		Collection string `json:"data-collection"`
		Filter     string `json:"filter"`
	} `json:"additional-conditions"`
	Condition string `json:"additional-condition"` // the form of earlier releases
	Key       string `json:"surrogate-key"`
	Message   string `json:"message"`
}

// matcher returns whether an entry of a signal, a regular expression or a name with quotes, selects a table.
func matcher(flags, entry string) func(cdc.TableID) bool {
	entry = strings.TrimSpace(entry)
	pattern, err := java.Pattern(flags + entry)
	return func(id cdc.TableID) bool {
		return strings.ReplaceAll(entry, `"`, "") == id.String() || err == nil && pattern.MatchString(id.String())
	}
}

// execute adds the captured tables that a signal selects. It also returns the entries that select none.
func (q requests) execute(data signalData, captured []cdc.TableID) (_ *requests, unmatched []string, err error) {
	if data.Type != "" && !strings.EqualFold(data.Type, "incremental") {
		return nil, nil, fmt.Errorf("the snapshot type %.50q is not supported; use incremental", data.Type)
	}
	if len(data.Collections) == 0 {
		return nil, nil, errors.New("data-collections is missing or empty")
	}
	filters := map[cdc.TableID]string{}
	for _, c := range slices.Backward(data.Conditions) { // so that the first match prevails
		for _, id := range selected(captured, matcher("(?i)", c.Collection)) {
			filters[id] = c.Filter
		}
	}
	tables := slices.Clone(q.Tables)
	waiting := min(1, len(q.Tables))
	for _, entry := range data.Collections {
		ids := selected(captured, matcher("", entry))
		if len(ids) == 0 {
			unmatched = append(unmatched, entry)
		}
		for _, id := range ids {
			r := (request{id.Namespace, id.Name, cmp.Or(filters[id], data.Condition), data.Key})
			if !slices.Contains(tables[waiting:], r) {
				tables = append(tables, r)
			}
		}
	}
	if text, _ := json.Marshal(tables); len(text) > maxRequestBytes { // strings always encode
		return nil, nil, fmt.Errorf(
			"the waiting snapshots would take more than %d bytes of the offset; send it again later, or with fewer tables",
			maxRequestBytes,
		)
	}
	return q.withTables(tables), unmatched, nil
}

func selected(ids []cdc.TableID, match func(cdc.TableID) bool) []cdc.TableID {
	return slices.DeleteFunc(slices.Clone(ids), func(id cdc.TableID) bool { return !match(id) })
}

// stop removes the tables that a signal selects, or all if it names none.
func (q requests) stop(data signalData) *requests {
	if len(data.Collections) == 0 {
		return nil
	}
	tables := slices.Clone(q.Tables)
	for _, entry := range data.Collections {
		match := matcher("", entry)
		tables = slices.DeleteFunc(tables, func(r request) bool { return match(r.id()) })
	}
	return q.withTables(tables)
}

// signal acts on a new row of a signaling table, whose columns are an ID, a type and data. An
// invalid signal is a warning, because failing would stop the capture for good.
func (s *stream) signal(ctx context.Context, table cdc.TableID, row [][]byte) error {
	if len(row) != 3 {
		s.warn(fmt.Sprintf("signals are ignored, because %s has %d columns; it must have id, type and data",
			table, len(row)))
		return nil
	}
	id := string(row[0])
	kind := string(row[1])
	ignore := func(cause error) error {
		s.warn(fmt.Sprintf("signal %.100q is ignored: %v", id, cause))
		return nil
	}
	var data signalData
	if strings.HasPrefix(kind, "snapshot-window-") { // Debezium's marks for itself
		return nil
	} else if err := json.Unmarshal([]byte(cmp.Or(string(row[2]), "{}")), &data); err != nil {
		return ignore(fmt.Errorf("invalid data: %w", err))
	}
	q := *cmp.Or(s.position.requests, &requests{})
	switch kind {
	case "execute-snapshot":
		captured, err := s.capturedTables(ctx)
		if err != nil {
			return err
		}
		next, unmatched, err := q.execute(data, captured)
		if err != nil {
			return ignore(err)
		}
		s.position.requests = next
		if unmatched != nil {
			s.warn(fmt.Sprintf(
				"signal %.100q names tables that are not captured: %.500s; add them to table.include.list, and send it again",
				id,
				strings.Join(unmatched, ", "),
			))
		}
	case "stop-snapshot":
		s.position.requests = q.stop(data)
	case "pause-snapshot", "resume-snapshot":
		q.Paused = kind == "pause-snapshot"
		s.position.requests = q.withTables(q.Tables)
	case "log":
		s.env.Log.Info("received a log signal", "id", id, "message", data.Message)
	default:
		return ignore(fmt.Errorf("the type %.50q is not supported", kind))
	}
	// The signal's offset has its effect, so that a restart neither loses nor repeats it.
	s.position = s.inside(s.kind, s.current.lsn, s.current.events)
	s.incremental.chunk = nil
	s.reported = time.Time{}
	return nil
}

func (s *stream) capturedTables(ctx context.Context) (ids []cdc.TableID, err error) {
	var tables []tableInfo
	err = s.with(ctx, func(conn *pgx.Conn) error {
		tables, err = listTables(ctx, conn, s.settings)
		return err
	})
	for _, t := range tables {
		if s.captures(t.id) {
			ids = append(ids, t.id)
		}
	}
	return ids, err
}
