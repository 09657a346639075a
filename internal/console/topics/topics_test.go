package topics_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/test/consoletest"
	"ottla.dev/ottla/ottlatest"
)

func TestCreateAndList(t *testing.T) {
	b := consoletest.New(t, ottlatest.NewCluster(t).Bootstrap(), web.Config{})
	b.Get("/topics").Has("No topics yet")
	b.Post("/new/topic", "name", consoletest.Markup, "partitions", "0").Has("Expected a whole number")
	preview := b.Post("/new/topic", "name", "orders", "partitions", "3", "configs", "retention.ms = 5000000")
	preview.Has("ottla topic create orders -p 3 -c retention.ms=5000000")
	b.Get("/topics").Lacks("orders")
	preview.Confirm("").Has("Created topic orders.")
	err := b.Kafka.ProduceSync(t.Context(), &kgo.Record{Topic: "orders"},
		&kgo.Record{Topic: "orders", Partition: 2}).FirstErr()
	if err != nil {
		t.Fatal(err)
	}
	b.Await("/topics", "orders 3 1 2 ", "Healthy")
	b.Get("/topics?q=other").Has("No topics match")
	b.Get("/search?q=ORD").Has("Topics orders")
}
