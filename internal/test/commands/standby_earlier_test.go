package commands

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/broker/forward"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/test/standbytest"
)

// This file checks the commands against a cluster of the first release with standbys.

// asFirstRelease makes a cluster of one node lack what later releases have added to the definition of a standby.
func asFirstRelease(s *standbytest.Site) {
	table := s.Node(1).Operations()
	unsupported := func(context.Context, operation.Caller, standbyop.CreateRequest) (any, error) {
		return nil, operation.Errorf(kerr.UnsupportedVersion, "the broker runs another release")
	}
	create := func(ctx context.Context, _ operation.Caller, sent standbyop.CreateRequest) (any, error) {
		selects, _ := sent.Standby.Topics.Selector()
		var problems []string
		for name := range sent.Adopt {
			if !selects(name) {
				problems = append(problems, "topic "+name+": it cannot be adopted, because the filter leaves it out")
			}
		}
		req := standbyop.CreateRequest{Standby: sent.Standby, Adopt: sent.Adopt}
		req.Execute = sent.Execute && problems == nil
		plan, err := operation.Call[standbyop.CreatePlan](ctx, table, standbyop.Create+forward.Suffix, req)
		plan.Problems = append(plan.Problems, problems...)
		return plan, err
	}
	operation.Handle(table, standbyop.Create, acl.Alter, create)
	operation.Handle(table, standbyop.Login, acl.Alter, unsupported)
	operation.Handle(table, standbyop.CreateWithoutRegistry, acl.Alter, unsupported)
}

func TestAnEarlierSourceCopiesWhatItCan(t *testing.T) {
	const (
		promote   = "standby promote dr --execute" + west
		leftOut   = "cannot copy these promoted topics, because a filter excludes them: orders"
		excluding = "standby create dr --exclude-topics ord.* --execute" + west
	)
	for name, run := range map[string]func(regions){
		"switch-over": func(r regions) {
			r.must(excluding, "")
			r.expect("standby promote dr"+west, 0, leftOut)
			r.expect(promote, 0, leftOut, "the source is now the standby")
		},
		"failback": func(r regions) {
			r.must(excluding, "")
			r.must(failover+west, "")
			r.expect(failback+" --no-switch", 0, leftOut)
			r.must("produce orders"+east, "still writable")
		},
		"deleted topic": func(r regions) {
			r.deleteOrders(r.A)
			r.expect(promote, 0, "so its standby excludes them: orders", "the source is now the standby")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inRegions(t, func(_ *testing.T, r regions) {
				asFirstRelease(r.A)
				r.must("produce other"+east, "first")
				r.follow()
				run(r)
				r.must("produce other"+west, "second")
				r.A.AwaitCheckpoint("dr")
				settle()
				r.equal("other", r.committed("other", east), "first", "second")
			})
		})
	}
}

func TestAnEarlierStandbyKeepsItsFilterInAFailback(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		r.must("produce other"+east, "first")
		r.follow()
		r.must("standby create dr --exclude-topics ord.* --execute"+west, "")
		asFirstRelease(r.B)
		r.must(failover+" --topics orders"+west, "")
		r.expect(failback, 0, "because a filter excludes them: orders")
		r.must("produce orders"+east, "back")
		r.expect("standby status dr"+west, 0, "ord.*")
	})
}

func TestAnEarlierCoordinatorDoesNotIgnoreNoRegistry(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		const create = "standby create dr --no-registry --execute" + west
		r.follow()
		r.expect(create+" --source-registry http://a1 --target-registry http://b1", 2, "--no-registry excludes")
		r.must(create, "")
		asFirstRelease(r.B)
		r.expect(create, 1, "another release")
	})
}
