package statetopic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/finding"
)

const (
	// failoverGrace is how long an operation may keep failing while the cluster replaces a crashed leader.
	failoverGrace = 15 * time.Second
	// minMessageBytes is the max.message.bytes below which a topic rejects the ordinary records of every service.
	minMessageBytes = 1024
)

// An Outage tracks an operation that a service repeats by itself, and that no user's request can make fail. The zero
// value is that of an operation that works.
type Outage struct {
	mu       sync.Mutex
	failures retry.Streak
	err      error
}

// Note records the result of an attempt. It returns true once for each outage, when Err starts to report it. A caller
// that logs only then stays quiet while a broker restarts.
func (o *Outage) Note(err error) (began bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if err == nil {
		o.failures.Reset()
		o.err = nil
		return false
	}
	if o.failures.Fail(time.Now()) >= failoverGrace || isPermanent(err) {
		began = o.failures.FirstReport()
		o.err = err
	}
	return began
}

// Err returns the failure if it needs an operator or has outlasted a failover, and otherwise nil.
func (o *Outage) Err() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.err
}

// Problem returns why the service cannot use the topic, or nil. It does no I/O. For a loss, see Err.
//
// It comes from the follower's own checks, and not from users' changes: such a change may itself be at fault, and no
// other may follow to show that the topic has been repaired.
func (f *Follower) Problem() error {
	if f.Err() != nil {
		return nil
	}
	return cmp.Or(f.reading.Err(), f.access.Err())
}

// inspect updates Problem, and returns the result of Verify.
func (f *Follower) inspect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, verifyInterval)
	defer cancel()
	err := f.Verify(ctx)
	f.reading.Note(err)
	if err == nil && f.cfg.Writes {
		f.access.Note(f.checkAccess(ctx))
	}
	return err
}

// checkAccess finds out, without writing a record, whether the cluster would reject every change.
func (f *Follower) checkAccess(ctx context.Context) error {
	_, topic, err := describe(ctx, f.syncing, f.cfg.Topic)
	switch {
	case errors.Is(err, ErrMissing): // this broker is behind; Verify finds a deletion
		return f.explain(kerr.UnknownTopicOrPartition)
	case err != nil:
		return f.explain(err)
	case !allows(topic, kmsg.ACLOperationRead): // Verify fetches nothing if there are no new records
		return f.explain(kerr.TopicAuthorizationFailed)
	case !allows(topic, kmsg.ACLOperationWrite):
		return ExplainWrite(f.cfg.Topic, kerr.TopicAuthorizationFailed)
	}
	if allows(topic, kmsg.ACLOperationDescribeConfigs) {
		if invalid := f.checkLimit(ctx); invalid != nil {
			return ExplainWrite(f.cfg.Topic, invalid)
		}
	}
	// Taking the transactional ID fences another instance, so it is tried only after it has been denied.
	if w := f.deniedWriter.Load(); w != nil {
		return w.Update(ctx, func() ([]*kgo.Record, error) { return nil, nil })
	}
	return nil
}

func (f *Follower) checkLimit(ctx context.Context) *InvalidError {
	// Not every cluster reveals the config, and Verify finds an outage.
	configs, _ := admin.ConfigValues(ctx, admin.Once(f.syncing), admin.TopicResource(f.cfg.Topic))
	if limit, err := strconv.Atoi(configs["max.message.bytes"]); err == nil {
		return CheckMessageLimit(f.cfg.Topic, limit)
	}
	return nil
}

// CheckMessageLimit returns an error if the max.message.bytes of a topic is too small for any service.
func CheckMessageLimit(topic string, limit int) *InvalidError {
	if limit >= minMessageBytes {
		return nil
	}
	return &InvalidError{
		Problem: fmt.Sprintf("max.message.bytes is %d, which is too small for the records of its service", limit),
		Remedy: fmt.Sprintf("raise it with %s",
			finding.Ottla("config set topic %s max.message.bytes=1048588", topic)),
	}
}

// noteAttempt records whether the ACLs deny the transactional ID.
func (w *Writer) noteAttempt(err error) {
	switch {
	case err == nil:
		w.follower.deniedWriter.Store(nil)
	case errors.Is(err, kerr.TransactionalIDAuthorizationFailed):
		w.follower.deniedWriter.Store(w)
	}
}
