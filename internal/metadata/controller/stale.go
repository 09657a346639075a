package controller

import (
	"encoding/json"

	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/stale"
)

// When a change capture connector suspends a database table, the table's topic stops growing, and SQL queries would
// silently return old rows. The connector therefore marks the topic as stale (package stale). A broker passes the marks
// on in a tagged field of AssignReplicasToDirs, and this file writes them to the metadata log.

// changeStaleMarks sets and removes the marks in value, the JSON of ottlatag.StaleChange. The broker has already
// checked the client's ACLs and the size limits.
func changeStaleMarks(env Env, value []byte) Result {
	var changes stale.Marks
	if json.Unmarshal(value, &changes) != nil {
		return malformedTag()
	}
	// The tag in the response distinguishes success from a controller that has skipped the unknown field.
	return Result{
		Records:  stale.Records(env.Image, changes),
		Response: taggedResponse(ottlatag.StaleChange, struct{}{}),
	}
}
