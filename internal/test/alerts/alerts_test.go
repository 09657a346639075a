package alerts_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

func TestAlertRules(t *testing.T) {
	suite.Slow(t)
	promtool := testbed.Promtool(t)

	// The files are copied, because the test cache knows only those that this process has read.
	dir := t.TempDir()
	for _, source := range []string{"../../../docs/users/monitoring", "testdata"} {
		if err := os.CopyFS(dir, os.DirFS(source)); err != nil {
			t.Fatal(err)
		}
	}
	testbed.Run(t, exec.Command(promtool, "check", "config", "--lint-fatal", filepath.Join(dir, "prometheus.yml")))
	testbed.Run(t, exec.Command(promtool, "test", "rules", filepath.Join(dir, "cases.yml")))
}
