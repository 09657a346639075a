package company_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/wait"
)

// schemaValidation checks that every leader of a topic validates records, and accepts the schemas of all stages so far.
func schemaValidation() feature {
	const (
		user       = "billing"
		topic      = "invoices"
		validate   = "confluent.value.schema.validation=true"
		partitions = 3
	)
	results := map[string]error{"text": kerr.InvalidRecord} // of a write, by the record's value
	bill := func(c *cluster, at stage) {
		ctx, cancel := context.WithTimeout(c.t.Context(), wait.Limit)
		defer cancel()
		client := c.client(user, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		defer client.Close()
		// One node registers the schema, and the leaders on the other nodes must accept it at once.
		header := binary.BigEndian.AppendUint32([]byte{0}, registerInvoice(c, topic+"-value", at))
		valid := string(header) + "\x00"
		if _, isReused := results[valid]; isReused {
			c.t.Errorf("the new schema has the ID of an earlier schema: %x", header)
		}
		results[valid] = nil
		for partition := range int32(partitions) {
			for value, want := range results {
				record := &kgo.Record{Topic: topic, Partition: partition, Value: []byte(value)}
				if err := client.ProduceSync(ctx, record).FirstErr(); !errors.Is(err, want) {
					c.t.Errorf("%q to partition %d: got %v, want %v", value, partition, err, want)
				}
			}
		}
	}
	return feature{
		name: "schema validation",
		old: func(c *cluster) {
			c.run("topic", "create", topic, "--partitions", fmt.Sprint(partitions), "--config", validate)
			c.createApp(user, "--produce", topic)
			bill(c, beforeUpgrade)
		},
		mixed: func(c *cluster, upgraded int) { bill(c, duringUpgrade(upgraded)) },
		check: bill,
	}
}

// registerInvoice registers a new version for each stage, and returns its ID.
func registerInvoice(c *cluster, subject string, at stage) (id uint32) {
	const schema = `{"type": "record", "name": "Invoice", "fields": [{"name": "at", "type": "string", "default": %q}]}`
	file := filepath.Join(c.t.TempDir(), "invoice.avsc")
	check(c.t, os.WriteFile(file, fmt.Appendf(nil, schema, at), 0o600))
	c.eventually(func() error {
		out, err := c.try("schema", "register", subject, file)
		if err == nil {
			_, rest, _ := strings.Cut(out, "(ID ")
			_, err = fmt.Sscanf(rest, "%d", &id)
		}
		return err
	})
	return id
}
