package validation_test

import (
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
)

// Confluent's serializers write with each strategy and context to a topic of each strategy and context.
func TestStrategiesAndContexts(t *testing.T) {
	n := startNode(t, testbed.FreeAddr(t))
	runPython(t, "testdata/subjects.py", n.Addr, n.registry)
}
