package overview

import (
	"context"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/text/finding"
)

func TestTheMetadataAloneIsNoSignOfHealth(t *testing.T) {
	for word, c := range map[string]struct {
		problems []finding.Finding
		skipped  []finding.Finding
		err      error
		good     bool
	}{
		"Healthy":         {good: true},
		"Online":          {err: kerr.TopicAuthorizationFailed, good: true},
		"Online:":         {skipped: admin.Check{}.Denied(), good: true},
		"Unknown:":        {skipped: admin.Check{}.Skipped(context.DeadlineExceeded)},
		"Checking":        {err: web.ErrPending},
		"Unknown":         {err: context.DeadlineExceeded},
		"Needs attention": {problems: []finding.Finding{{Level: finding.Bad}}, err: web.ErrPending},
	} {
		checks := diagnosis{problems: c.problems, skipped: c.skipped}
		got := string(ui.Render(sentence(totals{live: 3}, checks, c.err), ""))
		reassures := strings.Contains(got, string(ui.Good)) || strings.Contains(got, "are live")
		if !strings.Contains(got, word) || reassures != c.good {
			t.Errorf("%s: %s", word, got)
		}
	}
}
