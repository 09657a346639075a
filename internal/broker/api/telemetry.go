package api

import (
	"math/rand/v2"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/telemetry"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
)

// With client telemetry (KIP-714), an operator can collect clients' own metrics, such as their request latency, without
// access to the applications. A client asks which metrics are wanted (GetTelemetrySubscriptions), and then sends them
// periodically (PushTelemetry). Package telemetry has the state. As in Kafka, the requests need no ACL.

// hidesTelemetry reports whether ApiVersions omits an API. Clients start to send the telemetry requests as soon as a
// broker advertises them, so they are advertised only while a subscription exists.
func (s *Server) hidesTelemetry(key kmsg.Key) bool {
	return (key == kmsg.GetTelemetrySubscriptions || key == kmsg.PushTelemetry) &&
		(s.cfg.Telemetry == nil || !s.cfg.Telemetry.Active(s.cfg.Image()))
}

func (c call) telemetryClient(instance model.UUID) telemetry.Client {
	who := telemetry.Client{Instance: instance, ID: c.client().ID, SourceAddress: c.host()}
	who.Software, who.Version = c.Conn().Software()
	_, who.SourcePort, _ = net.SplitHostPort(c.Conn().RemoteAddr().String())
	return who
}

// getTelemetrySubscriptions handles GetTelemetrySubscriptions (key 71, version 0). It asks for
// uncompressed, cumulative values, which need no state between pushes.
func (c call) getTelemetrySubscriptions() {
	instance := model.UUID(c.msg.(*kmsg.GetTelemetrySubscriptionsRequest).ClientInstanceID)
	// A new client has no instance ID yet, and gets one from the broker.
	if instance == model.ZeroUUID {
		instance = model.RandomUUID(rand.Uint64)
	}
	push := c.s.cfg.Telemetry.Subscribe(c.image(), c.telemetryClient(instance))
	c.reply(&kmsg.GetTelemetrySubscriptionsResponse{
		ClientInstanceID:   instance,
		SubscriptionID:     push.ID,
		RequestedMetrics:   push.Prefixes,
		PushIntervalMillis: int32(push.Interval.Milliseconds()),
		TelemetryMaxBytes:  c.s.cfg.Settings.Int(config.TelemetryMaxBytes),
	})
}

// pushTelemetry handles PushTelemetry (key 72, version 0).
func (c call) pushTelemetry() {
	req := c.msg.(*kmsg.PushTelemetryRequest)
	resp := new(kmsg.PushTelemetryResponse)
	switch {
	case req.CompressionType != 0:
		resp.ErrorCode = kerr.UnsupportedCompressionType.Code
	case len(req.Metrics) > int(c.s.cfg.Settings.Int(config.TelemetryMaxBytes)):
		resp.ErrorCode = kerr.TelemetryTooLarge.Code
	default:
		err := c.s.cfg.Telemetry.Push(c.image(), time.Now(), c.telemetryClient(req.ClientInstanceID),
			req.SubscriptionID, req.Terminating, req.Metrics)
		if err != nil {
			resp.ErrorCode = err.Code
		}
	}
	c.reply(resp)
}
