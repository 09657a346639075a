// Package instant reads the state of an Ottla cluster at one instant: the ends of its topics, the offsets of its
// groups, and the open transactions that count as committed. A standby that fails over to such a state keeps every
// transaction whole.
//
// Ordinary requests cannot provide that. A transaction that commits between ListOffsets and OffsetFetch shows in the
// group's offsets, but not in the ends. So the cluster provides a cut (standbyop.Cut): the high watermarks of all
// requested partitions at one instant, including __consumer_offsets and __transaction_state. A [Follower] replays these
// two topics up to each cut, never beyond, and so learns what the coordinators had stored at that instant. It keeps
// only their live keys in memory, and continues from there for the next cut.
//
// A cut is unusable, and another cut is taken, in two cases:
//
//   - A leader of the two topics has changed since before the cut, so its log may have other records by now.
//   - Offsets below the cut have no records, and the log had grown beyond the cut when they were read. Compaction may
//     have removed them in favor of records from after the instant.
//
// A partition is read again from its start after a truncation. The same happens if compaction has overtaken the
// follower, because it may have removed a tombstone or a marker.
package instant

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	maxCuts      = 6 // in one call of Take
	firstPause   = 20 * time.Millisecond
	longestPause = 500 * time.Millisecond

	// Take waits firstReadWait if a partition is read from its start, which can take long, and laterReadWait if all
	// continue from the previous cut. After that, the read goes on in the background, and Take returns an
	// UnavailableError.
	firstReadWait = time.Second
	laterReadWait = 10 * time.Second
	// recheckInterval is how long a lack of rights or support is remembered. Asking more often would fill the source's
	// log with denials.
	recheckInterval = time.Minute
)

// errUnusableCut means that a cut cannot be used, but the next cut may be.
var errUnusableCut = errors.New("the cut is void")

// An UnavailableError means that the source gives no instants, for now or for good.
type UnavailableError struct{ Reason string }

func (e *UnavailableError) Error() string { return e.Reason }

// Reasons of an UnavailableError.
const (
	reasonUnsupported = "the source is not Ottla"
	reasonDenied      = "the standby's user needs Alter on the source's cluster, and Read on its topics " +
		model.OffsetsTopic + " and " + model.TxnTopic
	reasonCatchingUp = "the standby is still reading the source's " + model.OffsetsTopic + " and " + model.TxnTopic
)

// A Follower takes instants of one cluster. Only Check may be called concurrently with other methods.
type Follower struct {
	cluster fetch.Cluster
	cut     cutFunc
	logs    *logs // owned by the goroutine of pass while that is not nil
	pass    *pass

	unavailable string
	recheckAt   time.Time

	// ctx is the context of the passes, which can outlast a call of Take.
	ctx        context.Context
	cancel     context.CancelFunc
	background sync.WaitGroup
}

// A pass is a goroutine that reads the coordinators' topics up to a cut.
type pass struct {
	done chan struct{}
	err  error
}

// NewFollower returns a follower, which must be closed. It sends no request yet.
func NewFollower(client *kgo.Client, codecs *batch.Codecs) *Follower {
	cut := func(ctx context.Context, topics []string) (standbyop.CutResponse, error) {
		return operation.Call[standbyop.CutResponse](ctx, client, standbyop.Cut, standbyop.CutRequest{Topics: topics})
	}
	return newFollower(fetch.Via(client), codecs, cut)
}

type cutFunc func(ctx context.Context, topics []string) (standbyop.CutResponse, error)

func newFollower(cluster fetch.Cluster, codecs *batch.Codecs, cut cutFunc) *Follower {
	f := &Follower{cluster: cluster, cut: cut, logs: newLogs(cluster, codecs)}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	return f
}

// Close ends a read in the background. It does not close the client.
func (f *Follower) Close() {
	f.cancel()
	f.background.Wait()
}

// Unavailable returns the reason why Take would fail without asking the source, or "".
func (f *Follower) Unavailable() string {
	if time.Now().Before(f.recheckAt) {
		return f.unavailable
	}
	return ""
}

// Take returns the state of the topics at an instant during the call. It is valid until the next call.
func (f *Follower) Take(ctx context.Context, topics []string) (state *State, err error) {
	if reason := f.Unavailable(); reason != "" {
		return nil, &UnavailableError{Reason: reason}
	}
	for range retry.Doubling(firstPause, longestPause).Times(maxCuts).Loop(ctx) {
		state, err = f.attempt(ctx, topics)
		if reason := lastingReason(err); reason != "" {
			f.unavailable = reason
			f.recheckAt = time.Now().Add(recheckInterval)
			return nil, &UnavailableError{Reason: reason}
		}
		// A new Follower's first cut is normally unusable, because the leaders must be known before the cut (see
		// logs.setEnds).
		if !errors.Is(err, errUnusableCut) && !errclass.Retriable(err) {
			break
		}
	}
	return state, err
}

// attempt takes one cut, and reads the coordinators' topics up to it.
func (f *Follower) attempt(ctx context.Context, topics []string) (*State, error) {
	// A pass that an earlier call has left running still owns the logs.
	if f.pass != nil {
		select {
		case <-f.pass.done:
			f.pass = nil // ignore its error: if that persists, the next pass has it too
		default:
			return nil, &UnavailableError{Reason: reasonCatchingUp}
		}
	}
	// Look up the leaders before the cut, so that the fetches fail if there is an election after it.
	if err := f.logs.findLeaders(ctx); err != nil {
		return nil, err
	}
	at := time.Now()
	cut, err := f.takeCut(ctx, topics)
	if err != nil {
		return nil, err
	}
	if err := f.logs.setEnds(cut); err != nil {
		return nil, err
	}
	if err := f.read(ctx); err != nil {
		return nil, err
	}
	return newState(at, cut, f.logs), nil
}

// read starts a pass, and waits a limited time for it.
func (f *Follower) read(ctx context.Context) error {
	wait := firstReadWait
	if f.logs.caughtUp() {
		wait = laterReadWait
	}
	p := &pass{done: make(chan struct{})}
	f.pass = p
	f.background.Go(func() {
		defer close(p.done)
		// Use the Follower's context, so that a long first read goes on after this call has returned.
		p.err = f.logs.read(f.ctx)
	})
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-p.done:
		f.pass = nil
		return p.err
	case <-timer.C:
		return &UnavailableError{Reason: reasonCatchingUp}
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (f *Follower) takeCut(ctx context.Context, topics []string) (standbyop.CutResponse, error) {
	cut, err := f.cut(ctx, topics)
	if err != nil {
		return cut, fmt.Errorf("cannot take a cut of the source: %w", err)
	}
	return cut, nil
}

// lastingReason describes an error that retries cannot resolve, such as a missing right. It returns "" for other
// errors.
func lastingReason(err error) string {
	switch {
	case errors.Is(err, operation.ErrUnsupported), errclass.Unsupported(err):
		return reasonUnsupported
	case errclass.Denied(err):
		return reasonDenied
	// A record of the coordinators' topics cannot be decoded, and every later read would meet it again.
	case errors.Is(err, errUnreadable):
		return err.Error()
	}
	return ""
}

// Check returns the reason why the source will give no instants, or "". It reads no records.
func (f *Follower) Check(ctx context.Context) (reason string, _ error) {
	// A cut without topics tests that the source supports and allows the operation.
	_, err := f.takeCut(ctx, nil)
	if lasting := lastingReason(err); lasting != "" {
		return lasting, nil
	}
	if err != nil {
		return "", err
	}

	// The authorized operations show the right Read on the two topics, if the source reports them.
	rights, err := admin.ReadTopicRights(ctx, f.cluster.Any, model.OffsetsTopic, model.TxnTopic)
	for _, t := range rights {
		// Any other error is no denial. In particular, each topic exists only after its first use.
		unreadable := t.Err == nil && !t.Allows(kmsg.ACLOperationRead)
		if unreadable || errors.Is(t.Err, kerr.TopicAuthorizationFailed) {
			return reasonDenied, nil
		}
	}
	return "", err
}
