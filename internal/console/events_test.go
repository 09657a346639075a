package console_test

import (
	"context"
	"testing"

	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/consoletest"
)

func TestTheConsoleListsEventsAndWarnsOfAbnormalOnes(t *testing.T) {
	t.Parallel()
	props := config.Default()
	props["log.dirs"] = "/data"
	props["listeners"] = "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"
	props["ottla.http.listener"] = ""
	settings, _, err := config.Load(props)
	if err != nil {
		t.Fatal(err)
	}
	n, err := node.Open(t.Context(), node.Config{Settings: settings, FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	orders := model.TopicPartition{Topic: "orders", Partition: 2}
	n.Broker().Record(destructive.Cause{Kind: destructive.LossAccepted, By: "User:anna"}.In(orders, 100, 200, 0))
	n.Broker().Record(destructive.Retention.Because("retention.ms").In(orders, 0, 50, 2048))

	b := consoletest.New(t, []string{n.Addr("PLAINTEXT")}, web.Config{})
	b.Await("/", "broker 1: data loss accepted")
	b.Await("/brokers/events", "Abnormal", "data loss accepted", "User:anna", "orders", "2:100-199")
	b.Await("/brokers/events?routine=true", "retention deleted records (retention.ms)", "2:0-49")
}
