package api

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/security/acl"
)

// A feature level, such as metadata.version or share.version, switches behaviour on for the whole cluster, typically
// after a rolling upgrade. A broker checks nothing here: the controller decides, because it must compare the new level
// with the levels that all registered nodes support.

// updateFeatures handles UpdateFeatures (key 57, versions 0 to 2, KIP-584), which upgrades or
// downgrades feature levels. v1 adds upgrade types and validate-only mode; v2 drops the per-feature
// results (KIP-1022). The request is forwarded to the controller, and the response waits until this
// broker has applied the new levels.
func (c call) updateFeatures() {
	// The client needs Alter on the cluster. The callback builds the response for a denial or an unreachable
	// controller.
	c.forwardAs(acl.Alter, controllerTimeout, func(code int16, why *string) kmsg.Response {
		r := kmsg.NewPtrUpdateFeaturesResponse()
		r.ErrorCode = code
		r.ErrorMessage = why
		return r
	})
}
