package compat_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// During a rolling upgrade from a release without undelete, a deletion is final. Once all nodes are
// upgraded, a deleted topic comes back, but not while a node of the earlier release runs again.
func TestUndeleteDuringARollingUpgrade(t *testing.T) {
	fullOnly(t)
	if run.target != "ottla" {
		t.Skip("this is about versions of Ottla")
	}
	old := testbed.OttlaAt(t, "0.2.0")
	nodes := prepareCluster(t, 3, nil)
	for _, b := range nodes {
		b.exe = old
	}
	launchAll(t, nodes)
	ottla := func(args ...string) (string, error) {
		return try(testbed.CoreOttla(t), append(args, "-b", nodes[0].Addr)...)
	}
	replace := func(b *broker, exe string) {
		b.stop(t)
		b.exe = exe
		launchAll(t, []*broker{b})
		inSync(t, nodes, "stays")
	}
	remove := func(topic string) {
		if _, err := ottla("topic", "delete", topic); err != nil {
			t.Fatal(err)
		}
	}
	refuses := func(topic, want string) {
		t.Helper()
		if _, err := ottla("topic", "undelete", topic); err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("undeleting %s: %v, want an error with %q", topic, err, want)
		}
	}
	for _, topic := range []string{"stays", "mixed", "upgraded"} {
		replicated(t, nodes, topic, 1)
	}
	producer := newClient(t, nodes[0].Addr, seeds(nodes))
	defer producer.Close()
	record := &kgo.Record{Topic: "upgraded", Value: []byte("kept")}
	if err := producer.ProduceSync(t.Context(), record).FirstErr(); err != nil {
		t.Fatal(err)
	}

	replace(nodes[0], "")
	replace(nodes[1], "")
	remove("mixed")
	refuses("mixed", "no deleted topic")

	replace(nodes[2], "")
	inSync(t, nodes, "upgraded")
	remove("upgraded")
	replace(nodes[2], old) // removes its copy of the deleted topic
	refuses("upgraded", "earlier release")

	replace(nodes[2], "")
	if _, err := ottla("topic", "undelete", "upgraded"); err != nil {
		t.Fatal(err)
	}
	inSync(t, nodes, "upgraded")
	wait.For(t, "the undeleted record", func() error {
		text, err := ottla("consume", "upgraded", "--from", "earliest", "-n", "1")
		if err == nil && strings.TrimSpace(text) != "kept" {
			err = fmt.Errorf("the undeleted topic has %q", text)
		}
		return err
	})
}
