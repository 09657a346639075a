package incremental

import (
	"encoding/json"
	"fmt"
	"strings"
)

// A user may move a connector from Debezium, or back, while incremental snapshots are pending. This file reads and
// writes Debezium's list of pending tables in the offset, so that the snapshots are not forgotten.

// collection is a request in Debezium's member incremental_snapshot_collections of an offset.
//
// Debezium stores its progress in two more members, as serialized Java objects. They are neither read nor
// written, so a table that was being read starts again after a move in either direction.
type collection struct {
	ID     string `json:"incremental_snapshot_collections_id"`
	Filter string `json:"incremental_snapshot_collections_additional_condition,omitempty"`
	Key    string `json:"incremental_snapshot_collections_surrogate_key,omitempty"`
}

// ParseCollections reads Debezium's form of the requests, which may be empty.
func ParseCollections(text string) (*Requests, error) {
	if text == "" {
		return nil, nil
	}
	var collections []collection
	if err := json.Unmarshal([]byte(text), &collections); err != nil {
		// Earlier Debezium releases stored comma-separated names instead of a JSON array.
		if strings.HasPrefix(text, "[") {
			return nil, fmt.Errorf("invalid member incremental_snapshot_collections: %w", err)
		}
		for name := range strings.SplitSeq(text, ",") {
			collections = append(collections, collection{ID: name})
		}
	}
	var tables []Request
	for _, c := range collections {
		schema, table, _ := strings.Cut(c.ID, ".")
		tables = append(tables, Request{Schema: schema, Table: table, Filter: c.Filter, Key: c.Key})
	}
	return new(Requests).WithTables(tables), nil
}

// Encode returns the requests for an offset, in the forms of ParseRequests and ParseCollections.
func (q *Requests) Encode() (requests, collections string) {
	if q == nil {
		return "", ""
	}
	var list []collection
	for _, r := range q.Tables {
		list = append(list, collection{ID: r.ID().String(), Filter: r.Filter, Key: r.Key})
	}
	// Strings and numbers always encode.
	own, _ := json.Marshal(q)
	debezium, _ := json.Marshal(list)
	return string(own), string(debezium)
}
