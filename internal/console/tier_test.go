package console_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/test/consoletest"
	"ottla.dev/ottla/ottlatest"
)

func TestPagesShowTieredStorageAndBackups(t *testing.T) {
	t.Parallel()
	cluster := ottlatest.NewCluster(t,
		ottlatest.Property("ottla.tier.url", "file://"+t.TempDir()),
		ottlatest.Property("remote.log.storage.system.enable", "true"),
		ottlatest.Property("remote.log.manager.task.interval.ms", "20"),
	)
	uncompressed := kgo.ProducerBatchCompression(kgo.NoCompression())
	b := consoletest.New(t, cluster.Bootstrap(), web.Config{Options: []kgo.Opt{uncompressed}})
	tiered := map[string]*string{"remote.storage.enable": new("true"), "segment.bytes": new("1048576")}
	for name, configs := range map[string]map[string]*string{"events": tiered, "plain": nil} {
		if _, err := b.Kadm.CreateTopic(t.Context(), 1, 1, configs, name); err != nil {
			t.Fatal(err)
		}
	}
	for range 3 { // a segment for each
		record := &kgo.Record{Topic: "events", Value: make([]byte, 600_000)}
		if err := b.Kafka.ProduceSync(t.Context(), record).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := backupop.Run(t.Context(), b.Kafka, nil); err != nil {
		t.Fatal(err)
	}
	b.Await("/topics/events/storage", "Tiered storage", "Local 1.8 MB Remote 1.2 MB Not uploaded 600 kB",
		"0 0 2 1.8 MB", "ok")
	b.Await("/", "Remote 1.2 MB", "Last backup")
	b.Get("/topics/plain/partitions").Has("Size").Lacks("Tiered storage", "Remote")
}
