package ottlatest_test

import (
	"testing"

	"ottla.dev/ottla/ottlatest"
)

// Each listener has its own request handler, and the handlers must not register the same metrics.
func TestNodeStartsWithSeveralBrokerListeners(t *testing.T) {
	t.Parallel()
	q := startQueue(t, ottlatest.Property("ottla.http.listener", "127.0.0.1:0"),
		ottlatest.Property("listeners", "PLAINTEXT://127.0.0.1:0,OTHER://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
		ottlatest.Property("listener.security.protocol.map",
			"PLAINTEXT:PLAINTEXT,OTHER:PLAINTEXT,CONTROLLER:PLAINTEXT"))
	q.check(q.cl.Ping(q.ctx))
}
