package incremental

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/text/java"
)

// This file interprets Debezium's signals. To have a table read again without stopping the stream, a user runs:
//
//	INSERT INTO signals VALUES ('1', 'execute-snapshot', '{"data-collections": ["public.orders"]}')
//
// The source finds the row in its change stream, and passes it to Receive.

// WatermarkPrefix starts the types of the rows that a connector writes into a signaling table for itself.
const WatermarkPrefix = "snapshot-window-"

// signalColumns is the number of columns of a signaling table: an ID, a type and data.
const signalColumns = 3

// signalData is the JSON in a signal's column "data".
type signalData struct {
	Type        string   `json:"type"`
	Collections []string `json:"data-collections"`
	Conditions  []struct {
		Collection string `json:"data-collection"`
		Filter     string `json:"filter"`
	} `json:"additional-conditions"`
	Condition string `json:"additional-condition"` // the form of older versions of Debezium
	Key       string `json:"surrogate-key"`
	Message   string `json:"message"`
}

// Receiver acts on the signals of a task.
type Receiver struct {
	// Captured lists the tables that a signal can select.
	Captured func() ([]cdc.TableID, error)
	// Warn shows a message in the task's status.
	Warn func(message string)
	Log  *slog.Logger
}

// Receive applies a new row of a signaling table to q. It returns the new requests, and whether the row was a valid
// signal. An invalid signal is only a warning: the row stays in the database's log, so a failure would recur at every
// restart. Receive returns an error only if Captured fails.
func (r Receiver) Receive(q *Requests, table cdc.TableID, row []string) (_ *Requests, valid bool, err error) {
	if len(row) != signalColumns {
		r.Warn(fmt.Sprintf("signals are ignored, because %s has %d columns; it must have id, type and data",
			table, len(row)))
		return q, false, nil
	}
	id := row[0]
	kind := row[1]
	// Watermarks are a connector's own bookkeeping, and deserve no warning.
	if strings.HasPrefix(kind, WatermarkPrefix) {
		return q, false, nil
	}
	ignore := func(cause error) (*Requests, bool, error) {
		r.Warn(fmt.Sprintf("signal %.100q is ignored: %v", id, cause))
		return q, false, nil
	}
	var data signalData
	if err := json.Unmarshal([]byte(cmp.Or(row[2], "{}")), &data); err != nil {
		return ignore(fmt.Errorf("invalid data: %w", err))
	}
	switch kind {
	case "execute-snapshot":
		captured, err := r.Captured()
		if err != nil {
			return q, false, err
		}
		next, unmatched, err := q.execute(data, captured)
		if err != nil {
			return ignore(err)
		}
		if unmatched != nil {
			r.Warn(fmt.Sprintf("signal %.100q names tables that are not captured: %.500s; "+
				"add them to table.include.list, and send it again", id, strings.Join(unmatched, ", ")))
		}
		return next, true, nil
	case "stop-snapshot":
		return q.stop(data), true, nil
	case "pause-snapshot", "resume-snapshot":
		next := q.orEmpty()
		next.Paused = kind == "pause-snapshot"
		return next.WithTables(next.Tables), true, nil
	case "log":
		r.Log.Info("received a log signal", "id", id, "message", data.Message)
		return q, true, nil
	}
	return ignore(fmt.Errorf("the type %.50q is not supported", kind))
}

// execute adds the captured tables that a signal selects. It also returns the entries that select none.
func (q *Requests) execute(data signalData, captured []cdc.TableID) (_ *Requests, unmatched []string, err error) {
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
	var requests []Request
	for _, entry := range data.Collections {
		ids := selected(captured, matcher("", entry))
		if len(ids) == 0 {
			unmatched = append(unmatched, entry)
		}
		for _, id := range ids {
			requests = append(requests, Request{
				Schema: id.Namespace,
				Table:  id.Name,
				Filter: cmp.Or(filters[id], data.Condition),
				Key:    data.Key,
			})
		}
	}
	next, err := q.Add(requests...)
	if err != nil {
		return nil, nil, fmt.Errorf("%w; send it again later, or with fewer tables", err)
	}
	return next, unmatched, nil
}

// stop removes the tables that a signal selects, or all if it names none.
func (q *Requests) stop(data signalData) *Requests {
	if len(data.Collections) == 0 {
		return nil
	}
	tables := slices.Clone(q.orEmpty().Tables)
	for _, entry := range data.Collections {
		match := matcher("", entry)
		tables = slices.DeleteFunc(tables, func(r Request) bool { return match(r.ID()) })
	}
	return q.WithTables(tables)
}

// matcher returns a function that reports whether an entry of a signal selects a table. The entry is a regular
// expression or a name, which may be quoted. An invalid expression can still match as a name.
func matcher(flags, entry string) func(cdc.TableID) bool {
	entry = strings.TrimSpace(entry)
	unquoted := strings.NewReplacer(`"`, "", "`", "").Replace(entry)
	pattern, err := java.Pattern(flags + entry)
	return func(id cdc.TableID) bool {
		return unquoted == id.String() || err == nil && pattern.MatchString(id.String())
	}
}

func selected(ids []cdc.TableID, match func(cdc.TableID) bool) []cdc.TableID {
	return slices.DeleteFunc(slices.Clone(ids), func(id cdc.TableID) bool { return !match(id) })
}
