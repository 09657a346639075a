package controller

import (
	"encoding/json"

	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/copies"
	"ottla.dev/ottla/internal/metadata/erasure"
)

// A standby in another cluster reports which topics it copies, so that the receipts of erasures can list it (package
// copies). A broker checks its ACLs, and passes the report on in a tagged field of AssignReplicasToDirs.

// changeCopies applies the change in value, the JSON of ottlatag.CopiesChange.
func changeCopies(env Env, value []byte) Result {
	var change copies.Change
	if json.Unmarshal(value, &change) != nil || change.Check() != nil {
		return malformedTag()
	}
	resp := taggedResponse(ottlatag.CopiesChange, erasure.AddResult{})
	return Result{Records: change.Records(env.Image), Response: resp}
}
