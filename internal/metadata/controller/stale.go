package controller

import (
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/metadata/stale"
)

// changeStaleMarks handles the value of stale.ChangeTag. The broker has checked the rights and the limits.
func changeStaleMarks(env Env, value []byte) Result {
	var changes stale.Marks
	if json.Unmarshal(value, &changes) != nil {
		resp := kmsg.NewPtrAssignReplicasToDirsResponse()
		resp.ErrorCode = kerr.InvalidRequest.Code
		return Result{Response: resp}
	}
	return Result{Records: stale.Records(env.Image, changes), Response: taggedResponse(stale.ChangeTag, struct{}{})}
}
