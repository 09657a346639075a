package node

import (
	"testing"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
)

func TestABrokerHoldsNoTailsUntilItsMigrationIsFinished(t *testing.T) {
	settings, _, err := config.Load(config.Default())
	if err != nil {
		t.Fatal(err)
	}
	n := newNode(Config{Settings: settings})
	n.applied(image.Empty(), nil)
	if n.tails.AllowsTails() {
		t.Error("tails are allowed before the cluster has adopted Ottla's defaults")
	}
	adopted, _, err := image.Empty().Apply(0, 1, []record.Metadata{defaults.Record()})
	if err != nil {
		t.Fatal(err)
	}
	n.applied(adopted, nil)
	if !n.tails.AllowsTails() {
		t.Error("tails are not allowed afterwards")
	}
}
