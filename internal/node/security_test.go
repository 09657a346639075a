package node

import (
	"context"
	"log/slog"
	"testing"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/node/loglevel"
)

// A listener's SASL server has state that takes time to load, such as token signing keys. An
// unrelated config change must not rebuild it.
func TestTheSASLServerIsRebuiltOnlyWhenItsConfigChanges(t *testing.T) {
	const jaas = "listener.name.l.plain.sasl.jaas.config"
	login := func(more string) string {
		return `org.apache.kafka.common.security.plain.PlainLoginModule required username="a" password="b" user_a="b"` +
			more + ";"
	}
	s, _, err := config.Load(map[string]string{
		"process.roles":                  "broker,controller",
		"node.id":                        "1",
		"log.dirs":                       "/d",
		"controller.listener.names":      "CONTROLLER",
		"listeners":                      "L://localhost:9092,CONTROLLER://localhost:9093",
		"listener.security.protocol.map": "L:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT", "inter.broker.listener.name": "L",
		"sasl.enabled.mechanisms": "PLAIN", "sasl.mechanism.inter.broker.protocol": "PLAIN", jaas: login(""),
	})
	if err != nil {
		t.Fatal(err)
	}
	n := &Node{
		cfg:      Config{Settings: s},
		security: newSecuritySet(slog.New(slog.DiscardHandler)),
		loggers:  loglevel.New(slog.DiscardHandler, loggerNames...),
	}
	n.background, n.stopBackground = context.WithCancel(t.Context())
	if err := n.loadListenerSecurity("L", true); err != nil {
		t.Fatal(err)
	}
	g := n.security.listeners["L"]
	change := func(broker map[string]string) (renewed bool) {
		next, err := s.Dynamic(nil, broker)
		if err != nil {
			t.Fatal(err)
		}
		before := g.sasl.Load()
		n.reconfigureSecurity(next)
		if g.settings.Load() != next {
			t.Errorf("%v is not taken on", broker)
		}
		return g.sasl.Load() != before
	}
	if change(map[string]string{"log.retention.ms": "1000"}) {
		t.Error("a change of the retention renews the logins")
	}
	if !change(map[string]string{jaas: login(` user_c="d"`)}) {
		t.Error("another user does not renew the logins")
	}
	if change(map[string]string{jaas: login(` user_c="d"`), "log.retention.ms": "1000"}) {
		t.Error("a change of the retention beside that renews the logins")
	}
	n.stopBackground()
	n.runs.Wait()
}
