package node

import (
	"context"
	"log/slog"
	"time"

	"ottla.dev/ottla/internal/broker/audit"
	"ottla.dev/ottla/internal/kafka/config"
)

// auditGrace is how long a shutdown waits for the last audit records to be written.
const auditGrace = 2 * time.Second

// openAuditTopic starts the writer of the audit topic, if ottla.audit.topic and an authorizer are
// configured.
func (n *Node) openAuditTopic(context.Context) error {
	s := n.cfg.Settings
	topic := s.String(config.OttlaAuditTopic)
	if _, ok := s.Authorizer(); topic == "" || !ok {
		return nil
	}
	n.auditWriter = audit.New(audit.Config{
		Topic: topic, Node: s.NodeID(), Listener: s.InterBroker(), Dial: n.dialBrokers(), Image: n.knownImage,
		Metrics: n.metrics, Log: n.log(nodeLogger),
	})
	n.run(n.background, "audit log writer", n.auditWriter.Run)
	return nil
}

// auditLog returns the authorizer's logger, which also writes to the audit topic if there is one.
func (n *Node) auditLog() *slog.Logger {
	log := n.log(auditLogger)
	if n.auditWriter == nil {
		return log
	}
	lines := slog.NewJSONHandler(n.auditWriter, nil).
		WithAttrs([]slog.Attr{slog.Int("node", int(n.cfg.Settings.NodeID()))})
	return slog.New(slog.NewMultiHandler(log.Handler(), n.loggers.Audited(auditLogger, lines)))
}
