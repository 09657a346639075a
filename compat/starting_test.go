package compat_test

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"

	"ottla.dev/ottla/internal/test/wait"
)

// clientsPassOverAStartingBroker gives every library a bootstrap list that begins with a node that
// cannot finish starting. Each must deliver all records through the other broker.
func clientsPassOverAStartingBroker(t *testing.T, serving *broker) {
	if serving.kind != "ottla" {
		t.Skip("the starting node is always Ottla")
	}
	starting := prepareCluster(t, 3, nil)[0] // the other two voters never start
	starting.launch(t)
	wait.For(t, "the node's log line", func() error {
		if !strings.Contains(starting.Output(), "waiting for") {
			return fmt.Errorf("the node does not wait for the other voters: %s", starting.Tail())
		}
		return nil
	})
	if _, err := net.Dial("tcp", starting.Addr); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Fatalf("connecting to the starting node: %v, want a refused connection", err)
	}
	group := subtests(t, clientsAtOnce)
	defer group.wait()
	for _, l := range tested(t) {
		group.run(l.topic(), func(t *testing.T) {
			records := fixture()
			if l.skips != nil {
				records = slices.DeleteFunc(records, l.skips)
			}
			topic := "starting-" + l.topic()
			serving.createTopic(t, topic, fixturePartitions)
			l.run(t, "produce", starting.Addr+","+serving.Addr, writeFixture(t, records), topic+"=none")
			awaitRecords(t, serving.Addr, topic, int64(len(records)))
		})
	}
}
