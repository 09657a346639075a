package standby_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/standbytest"
	"ottla.dev/ottla/internal/test/wait"
)

func TestFailoverNamesACompactedTopicOnlyIfItWasCatchingUp(t *testing.T) {
	for kind, c := range map[string]struct{ catchesUp, restarts bool }{
		"catching up":            {},
		"catching up, restarted": {restarts: true},
		"caught up":              {catchesUp: true},
		"caught up, restarted":   {catchesUp: true, restarts: true},
	} {
		t.Run(kind, func(t *testing.T) {
			withPair(t, 1, quickCompaction(), func(t *testing.T, p *standbytest.Pair) {
				copyHole(t, p)
				standby := p.B.Node(1)
				if c.catchesUp {
					p.B.AwaitCheckpoint(name)
					must(t, writeOrder(p.A, "after", "the checkpoint"))
					wait.Until(t, "the copy", func() bool {
						return strings.HasSuffix(records(p.B, "orders", 0), "the checkpoint")
					})
				}
				p.Cut(true)
				pass(time.Minute)
				if c.restarts {
					p.B.Stop(standby)
					p.B.Start(standby)
				}
				req := standbyop.PromoteRequest{Name: name, Failover: true, KeepAll: true}
				var plan standbyop.PromotePlan
				wait.For(t, "the plan", func() (err error) {
					plan, err = p.B.Promote(req)
					return err
				})
				for _, warnings := range [][]string{plan.Warnings, promoteInTime(p.B, req).Warnings} {
					isNamed := slices.ContainsFunc(warnings, func(w string) bool {
						return strings.Contains(w, "may lack keys") && strings.HasSuffix(w, ": orders")
					})
					if isNamed == c.catchesUp {
						t.Errorf("the warnings are %q", warnings)
					}
				}
			})
		})
	}
}
