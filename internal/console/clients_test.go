package console_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/test/consoletest"
	"ottla.dev/ottla/ottlatest"
)

func TestClientsPageNamesARejectedProducer(t *testing.T) {
	bootstrap := ottlatest.NewCluster(t).Bootstrap()
	b := consoletest.New(t, bootstrap, web.Config{})
	compacted := map[string]*string{"cleanup.policy": new("compact")}
	if _, err := b.Kadm.CreateTopic(t.Context(), 1, 1, compacted, "prices"); err != nil {
		t.Fatal(err)
	}
	producer, err := kgo.NewClient(kgo.SeedBrokers(bootstrap...), kgo.ClientID("<b>exporter"))
	if err != nil {
		t.Fatal(err)
	}
	defer producer.Close()
	if producer.ProduceSync(t.Context(), &kgo.Record{Topic: "prices"}).FirstErr() == nil {
		t.Fatal("a record without a key was accepted")
	}
	b.Await("/clients", "<b>exporter", "INVALID_RECORD", "prices", "Busiest users", "User:ANONYMOUS").
		Lacks("missing from the figures")
}
