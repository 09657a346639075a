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

// Handlers for client telemetry (KIP-714). As in Kafka, they need no ACL.

// hidesTelemetry reports whether ApiVersions omits an API. Clients start to ask for subscriptions as
// soon as a broker offers that, so it is offered only while one exists.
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
		err := c.s.cfg.Telemetry.Push(
			c.image(), time.Now(), c.telemetryClient(req.ClientInstanceID), req.SubscriptionID, req.Terminating,
			req.Metrics,
		)
		if err != nil {
			resp.ErrorCode = err.Code
		}
	}
	c.reply(resp)
}
