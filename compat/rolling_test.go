package compat_test

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/wait"
)

// A rolling restart of three nodes with TLS, SCRAM and ACLs gives Kafka's default clients no error that they pass on to
// the application. java/OrdinaryDay.java has the clients, and exits at their first error.
func TestARollingRestartGivesClientsNoError(t *testing.T) {
	setUp(t)
	t.Parallel()
	s := newSecurity(t, "SASL_SSL")
	nodes := newSecureCluster(t, s)
	replicated(t, nodes, "orders", 6)

	stopFile := filepath.Join(t.TempDir(), "stop")
	command := append(newestJava().class(t, "OrdinaryDay").process(t), s.clientFile(t, nodes), stopFile)
	clients := launch(t, command[0], command[1:]...)
	awaitProgress := func() {
		t.Helper()
		before := strings.Count(clients.Output(), "progress\n")
		clients.Await(t, "the progress of all clients", func() error {
			// The next line can stand for operations that had finished before this call.
			if strings.Count(clients.Output(), "progress\n") < before+2 {
				return errors.New("a client has not advanced")
			}
			return nil
		})
	}

	awaitProgress()
	for range run.rounds - 1 {
		for _, b := range nodes {
			b.stop(t)
			awaitProgress()
			launchAll(t, []*broker{b})
			inSync(t, nodes, "orders", "__consumer_offsets")
			awaitProgress()
		}
	}

	if err := os.WriteFile(stopFile, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, "the end of the clients", func() bool { return !clients.Running() })
	summary := regexp.MustCompile("finished with .*").FindString(clients.Output())
	if summary == "" {
		t.Fatal("a client has failed")
	}
	t.Log(summary)
}
