package condition_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/text/finding"
)

func TestEachKindHasAnAlertRuleWithItsLevelAndFix(t *testing.T) {
	text, err := os.ReadFile("../../../docs/users/monitoring/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	severities := map[finding.Level]string{finding.Bad: "critical", finding.Warn: "warning"}
	for _, d := range condition.Definitions() {
		expr := fmt.Sprintf("ottla_node_conditions{condition=%q} > 0", d.Kind)
		if d.Kind == condition.PartFailed || d.Kind == condition.PartDegraded { // these rules name the part
			expr = fmt.Sprintf("(ottla_%s) > 0", d.Kind)
		}
		_, rest, _ := strings.Cut(string(text), expr)
		rule, _, _ := strings.Cut(rest, "- alert:")
		rule = strings.ToLower(strings.ReplaceAll(rule, "''", "'"))
		if !strings.Contains(rule, "severity: "+severities[d.Level]) ||
			!strings.Contains(rule, strings.ToLower(d.Fix)) {
			t.Errorf("the rule for %s lacks the level %s or the fix %q:\n%s", d.Kind, d.Level, d.Fix, rule)
		}
	}
}
