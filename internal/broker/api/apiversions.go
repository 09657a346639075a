package api

import (
	"regexp"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/image"
)

// ApiVersions is normally the first request on a connection. For each API, the client then uses the highest version
// that both sides support. The response is built from the table in table.go.

// softwareName matches the client software names and versions that KIP-511 allows.
var softwareName = regexp.MustCompile(`^[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?$`)

// apiVersions handles ApiVersions (key 18, versions 0 to 5), which lists the supported APIs and
// features. v3 adds the client software (KIP-511) and features (KIP-584), v4 features with a
// minimum level of 0, and v5 the detection of misrouted connections (KIP-1242).
//
// A request with an unsupported version gets a version 0 response, so that a newer client can
// downgrade. The response always uses header v0.
func (c call) apiVersions() {
	req := c.msg.(*kmsg.ApiVersionsRequest)
	resp := kmsg.NewPtrApiVersionsResponse()
	switch {
	case c.Version < 0 || c.Version > 5:
		resp.ErrorCode = kerr.UnsupportedVersion.Code
		resp.ApiKeys = []kmsg.ApiVersionsResponseApiKey{{ApiKey: int16(kmsg.ApiVersions), MaxVersion: 5}}
		c.ReplyV0(resp.AppendTo(c.Buffer(64)))
		return
	case c.Version >= 3 &&
		!(softwareName.MatchString(req.ClientSoftwareName) && softwareName.MatchString(req.ClientSoftwareVersion)):
		resp.ErrorCode = kerr.InvalidRequest.Code
	case c.Version >= 5 && c.misrouted(req) != nil:
		resp.ErrorCode = c.misrouted(req).Code
	default:
		c.Conn().SetSoftware(req.ClientSoftwareName, req.ClientSoftwareVersion)
		c.s.fillAPIs(resp)
		fillFeatures(resp, c.image(), c.s.cfg.KRaft(), c.Version)
		// A tagged field may ask to switch the connection to another principal; see assume.go.
		c.assume(req, resp)
	}
	resp.SetVersion(c.Version)
	c.countErrors(resp)
	c.throttle(resp)
	c.ReplyV0(resp.AppendTo(c.Buffer(1024)))
}

// misrouted returns an error if the client meant to reach another cluster or node, as happens when an address is
// reused. A request must name both the cluster and the node, or neither.
func (c call) misrouted(req *kmsg.ApiVersionsRequest) *kerr.Error {
	switch {
	case req.ClusterID == nil && req.NodeID == -1:
		return nil
	case req.ClusterID == nil || req.NodeID == -1:
		return kerr.InvalidRequest
	case *req.ClusterID != c.s.cfg.ClusterID.String() || req.NodeID != int32(c.s.cfg.NodeID):
		return kerr.RebootstrapRequired
	}
	return nil
}

// fillAPIs lists the APIs that this listener supports. Produce is advertised from version 0,
// although 3 is the oldest that works, because librdkafka 2.x requires it (KAFKA-18659). As in
// Kafka, a forwarded API is advertised only in the versions that the active controller also
// supports.
func (s *Server) fillAPIs(resp *kmsg.ApiVersionsResponse) {
	var controller wire.Versions
	if s.cfg.ControllerVersions != nil {
		controller = s.cfg.ControllerVersions()
	}
	for _, e := range s.table {
		if e == nil || s.hidesTelemetry(e.key) {
			continue
		}
		k := kmsg.ApiVersionsResponseApiKey{ApiKey: int16(e.key), MinVersion: e.min, MaxVersion: e.max}
		if e.key == kmsg.Produce {
			k.MinVersion = 0
		}
		if e.forwarded && controller != nil {
			theirs, ok := controller[k.ApiKey]
			k.MinVersion = max(k.MinVersion, theirs.Min)
			k.MaxVersion = min(k.MaxVersion, theirs.Max)
			if !ok || k.MinVersion > k.MaxVersion {
				continue
			}
		}
		resp.ApiKeys = append(resp.ApiKeys, k)
	}
}

// fillFeatures lists the supported and finalized features. Version 3 omits supported features whose
// minimum level is 0 (KAFKA-17011).
func fillFeatures(resp *kmsg.ApiVersionsResponse, img *image.Image, kraft, version int16) {
	for _, f := range feature.Supported() {
		// Liveness is only a marker in a broker's registration, and is never finalized.
		if f.Name == feature.Liveness || version < 4 && f.Min == 0 {
			continue
		}
		resp.SupportedFeatures = append(resp.SupportedFeatures,
			kmsg.ApiVersionsResponseSupportedFeature{Name: f.Name, MinVersion: f.Min, MaxVersion: f.Max})
	}
	for name, level := range img.Features() {
		resp.FinalizedFeatures = append(resp.FinalizedFeatures,
			kmsg.ApiVersionsResponseFinalizedFeature{Name: name, MinVersionLevel: level, MaxVersionLevel: level})
	}
	// kraft.version belongs to the quorum, and is not in the image.
	if kraft > 0 {
		resp.FinalizedFeatures = append(resp.FinalizedFeatures, kmsg.ApiVersionsResponseFinalizedFeature{
			Name:            feature.KRaftVersion,
			MinVersionLevel: kraft,
			MaxVersionLevel: kraft,
		})
	}
	slices.SortStableFunc(resp.FinalizedFeatures, func(a, b kmsg.ApiVersionsResponseFinalizedFeature) int {
		if a.Name < b.Name {
			return -1
		}
		return 1
	})
	resp.FinalizedFeaturesEpoch = int64(img.Offset())
}
