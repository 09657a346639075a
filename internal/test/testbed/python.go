package testbed

import (
	"os/exec"
	"path/filepath"
	"testing"
)

// ConfluentPython returns a Python interpreter that has confluent-kafka and its serializers.
func ConfluentPython(tb testing.TB) string {
	tb.Helper()
	Require(tb)
	python := Program(tb, "python3")
	dir := Cached(tb, "confluent-kafka-python-2.16.2", func(dir string) {
		Run(tb, exec.Command(python, "-m", "venv", dir))
		pip := []string{
			"-m", "pip", "install", "--quiet", "--no-compile", "confluent-kafka[avro,json,protobuf]==2.16.2",
		}
		Run(tb, exec.Command(filepath.Join(dir, "bin", "python"), pip...))
	})
	return filepath.Join(dir, "bin", "python")
}
