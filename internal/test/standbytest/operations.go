package standbytest

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/wait"
)

// callTimeout is above the time that any operation may take.
const callTimeout = 30 * time.Second

// checkpointPoll is the interval at which AwaitCheckpoint reads the status. Checkpoints are seconds apart, and each
// read needs a new client, so the short first intervals of wait.For would only cost CPU time.
const checkpointPoll = 250 * time.Millisecond

// Call runs an operation on any broker of a site, once.
func Call[Response any](s *Site, name string, req any) (Response, error) {
	client := s.Client(kgo.RequestTimeoutOverhead(callTimeout))
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	return operation.Call[Response](ctx, client, name, req)
}

// Create calls standbyop.Create.
func (s *Site) Create(req standbyop.CreateRequest) (standbyop.CreatePlan, error) {
	return Call[standbyop.CreatePlan](s, standbyop.Create, req)
}

// Promote calls standbyop.Promote.
func (s *Site) Promote(req standbyop.PromoteRequest) (standbyop.PromotePlan, error) {
	return Call[standbyop.PromotePlan](s, standbyop.Promote, req)
}

// Resync calls standbyop.Resync.
func (s *Site) Resync(req standbyop.ResyncRequest) (standbyop.ResyncPlan, error) {
	return Call[standbyop.ResyncPlan](s, standbyop.Resync, req)
}

// Delete calls standbyop.Delete.
func (s *Site) Delete(req standbyop.DeleteRequest) (standbyop.DeletePlan, error) {
	return Call[standbyop.DeletePlan](s, standbyop.Delete, req)
}

// SetReadOnly makes topics reject writes.
func (s *Site) SetReadOnly(topics ...string) {
	s.T.Helper()
	req := standbyop.ReadOnlyRequest{Topics: topics, ReadOnly: true}
	if _, err := Call[struct{}](s, standbyop.SetReadOnly, req); err != nil {
		s.T.Fatalf("making %v read-only: %v", topics, err)
	}
}

// Follow makes the site a standby of all topics of a source.
func (s *Site) Follow(name string, source *Site) standbyop.CreatePlan {
	s.T.Helper()
	return s.MustCreate(standbyop.CreateRequest{Standby: s.Standby(name, source)})
}

// MustCreate executes a request, and fails the test if it has problems.
func (s *Site) MustCreate(req standbyop.CreateRequest) standbyop.CreatePlan {
	s.T.Helper()
	req.Execute = true
	plan, err := s.Create(req)
	if err != nil || len(plan.Problems) > 0 {
		s.T.Fatalf("creating the standby %s: %v %q", req.Standby.Name, err, plan.Problems)
	}
	return plan
}

// Status returns the status of a standby with all partitions. It waits for a coordinator.
func (s *Site) Status(name string) standbyop.Status {
	s.T.Helper()
	return s.AwaitStatus(name, "a status", func(standbyop.Status) bool { return true })
}

// AwaitStatus returns the first status of which a condition holds.
func (s *Site) AwaitStatus(name, what string, holds func(standbyop.Status) bool) (status standbyop.Status) {
	s.T.Helper()
	wait.For(s.T, what, s.checkStatus(name, holds, &status))
	return status
}

// checkStatus returns a function that reads the status of a standby into status, and fails unless a condition holds.
func (s *Site) checkStatus(name string, holds func(standbyop.Status) bool, status *standbyop.Status) func() error {
	return func() error {
		req := standbyop.StatusRequest{Name: name, Partitions: true}
		resp, err := Call[standbyop.StatusResponse](s, standbyop.Describe, req)
		if err != nil {
			return err
		}
		*status = resp.Standbys[0]
		if !holds(*status) {
			return fmt.Errorf("the status is %+v", *status)
		}
		return nil
	}
}

// AwaitCheckpoint waits for a checkpoint that is read after the call, and whose group offsets have been applied.
func (s *Site) AwaitCheckpoint(name string) (status standbyop.Status) {
	s.T.Helper()
	called := time.Now()
	isNew := func(status standbyop.Status) bool {
		return status.Checkpoint != nil && status.Checkpoint.Time.After(called)
	}
	err := wait.Every(context.Background(), checkpointPoll, wait.Limit, s.checkStatus(name, isNew, &status))
	if err != nil {
		s.T.Fatalf("waiting for a checkpoint: %v", err)
	}
	return status
}

// AwaitPromotion executes a promotion or a failover, and repeats it until it is done.
func (s *Site) AwaitPromotion(req standbyop.PromoteRequest) (plan standbyop.PromotePlan) {
	s.T.Helper()
	req.Execute = true
	wait.For(s.T, "the promotion", func() (err error) {
		plan, err = s.Promote(req)
		switch {
		case errclass.HasCode(err) && !errclass.Transient(err):
			return wait.Stop(err)
		case err == nil && !plan.Done:
			return fmt.Errorf("it waits: %q", plan.Waiting)
		}
		return err
	})
	return plan
}
