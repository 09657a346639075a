package gap

import (
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
)

// Describe returns the response to Operation. It needs the same right as ListOffsets.
func Describe(img *image.Image, caller operation.Caller, req Request) Response {
	resp := Response{Topics: Topics{}, FirstSchemaID: FirstSchemaID(img)}
	for _, name := range req.Topics {
		topic, exists := img.Topic(name)
		if !exists || resp.Topics[name] != nil || !caller.MaySee(acl.Describe, acl.Topic, name) {
			continue
		}
		if gaps := OfTopic(img, topic.ID); gaps != nil {
			resp.Topics[name] = gaps
		}
	}
	return resp
}
