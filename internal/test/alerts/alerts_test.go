package alerts_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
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

func TestEveryAggregationAndJoinKeepsClustersApart(t *testing.T) {
	rules, err := os.ReadFile("../../../docs/users/monitoring/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	groupings := regexp.MustCompile(`\b(by|on|sum|min|max|avg|count) ?\([^)]*`)
	for _, grouping := range groupings.FindAllString(string(rules), -1) {
		if !strings.Contains(grouping, "(job, cluster") {
			t.Errorf("%s) merges the series of all clusters", grouping)
		}
	}
}
