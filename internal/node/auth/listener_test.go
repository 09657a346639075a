package auth

import (
	"context"
	"log/slog"
	"sync"
	"testing"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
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
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	discard := slog.New(slog.DiscardHandler)
	set := New(Config{
		Settings: s, Report: func(condition.PartKind, string, func() []condition.Part) {},
		Go: running.Go, Log: discard, LoginLog: discard,
	})
	if err := set.Load(ctx); err != nil {
		t.Fatal(err)
	}
	g := set.listeners["L"]
	change := func(broker map[string]string) (renewed bool) {
		next, err := s.Dynamic(nil, broker)
		if err != nil {
			t.Fatal(err)
		}
		before := g.sasl.Load()
		set.Reconfigure(next)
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
}
