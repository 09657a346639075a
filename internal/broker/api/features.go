package api

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/security/acl"
)

// updateFeatures handles UpdateFeatures (key 57, versions 0 to 2, KIP-584), which upgrades or
// downgrades feature levels. v1 adds upgrade types and validate-only mode; v2 drops the per-feature
// results (KIP-1022). The request is forwarded to the controller, and the response waits until this
// broker has applied the new levels.
func (c call) updateFeatures() {
	c.forwardAs(acl.Alter, controllerTimeout, func(code int16, why *string) kmsg.Response {
		r := kmsg.NewPtrUpdateFeaturesResponse()
		r.ErrorCode = code
		r.ErrorMessage = why
		return r
	})
}
