package configcheck_test

import (
	"maps"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/configcheck"
)

func TestLinesThatASecuredNodeNeeds(t *testing.T) {
	const internal = "listener.name.internal.ssl.client.auth"
	const controller = "listener.name.controller.ssl.client.auth"
	secured := configs{
		"process.roles": "broker,controller", "node.id": "1", "controller.quorum.voters": "1@localhost:3",
		"listeners":                      "CLIENT://localhost:1,INTERNAL://localhost:2,CONTROLLER://localhost:3",
		"listener.security.protocol.map": "CLIENT:SASL_SSL,INTERNAL:SSL,CONTROLLER:SSL",
		"inter.broker.listener.name":     "INTERNAL", "controller.listener.names": "CONTROLLER",
		internal: "required", controller: "required", "authorizer.class.name": config.StandardAuthorizer,
		"ottla.tier.url": "file:///backups", "ottla.backup.interval.ms": "900000", "ottla.backup.key": "a-long-secret",
	}
	for _, removed := range []string{"", internal, controller, "ottla.backup.key"} {
		props := maps.Clone(secured)
		delete(props, removed)
		s, _, err := config.LoadOffline(props)
		if err != nil {
			t.Fatal(err)
		}
		var got, want []string
		for _, f := range configcheck.File(s) {
			got = append(got, f.Subject)
		}
		if removed != "" {
			want = []string{removed}
		}
		if !slices.Equal(got, want) {
			t.Errorf("without %q: got findings on %q", removed, got)
		}
	}
}
