package testbed

import (
	"os/exec"
	"path/filepath"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
)

// Python returns the interpreter of a virtual environment, which it creates once with these arguments of
// pip install. The name must change when the arguments do.
func Python(tb testing.TB, name string, packages ...string) string {
	tb.Helper()
	system := Program(tb, "python3")
	interpreter := func(dir string) string { return filepath.Join(dir, "bin", "python") }
	return interpreter(Cached(tb, name, func(dir string) {
		// Debian has these modules in a separate package.
		if exec.Command(system, "-c", "import ensurepip, venv").Run() != nil {
			suite.Missing(tb, "venv", remedy("venv"))
		}
		Run(tb, exec.Command(system, "-m", "venv", dir))
		pip := []string{"-m", "pip", "install", "--quiet", "--no-compile", "--disable-pip-version-check"}
		Run(tb, exec.Command(interpreter(dir), append(pip, packages...)...))
	}))
}

// ConfluentPython returns a Python interpreter that has confluent-kafka and its serializers.
func ConfluentPython(tb testing.TB) string {
	tb.Helper()
	Require(tb)
	return Python(tb, "confluent-kafka-python-2.16.2", "confluent-kafka[avro,json,protobuf]==2.16.2")
}
