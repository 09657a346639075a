// Package backupop is the client side of backups: the operations (package operation) with which tools start a backup,
// follow it, and list restore points. A restore point, or point, is one completed backup. Any broker with an object
// store serves the operations, and passes them on to the broker that coordinates backups where necessary.
//
// A backup can take hours, far longer than a request may wait. Start therefore returns a Ticket at once, and Run polls
// with it until the point is stored. If another broker becomes the coordinator meanwhile, Run starts the backup again.
//
// To run the main tests of this package:
//
//	go test ./internal/metadata/backupop ./internal/tier/backup ./internal/tier/restore
package backupop

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/errcode"
	"ottla.dev/ottla/internal/text/human"
)

// Names of the operations. All but Start require the right Describe on the cluster.
const (
	// Start takes an empty request and returns a Ticket. It requires the right Alter on the cluster.
	Start = "backup.start"
	// Poll takes a Ticket and returns Progress.
	Poll = "backup.poll"
	// List takes a ListRequest and returns a ListResponse.
	List = "backup.list"
	// Describe takes an empty request and returns a Status. It does not contact the object store.
	Describe = "backup.status"
)

// Ticket identifies a requested backup.
type Ticket struct {
	Coordinator int32  `json:"coordinator"`
	Token       string `json:"token"`
}

// Progress is the state of a requested backup. It has ended if Point or Error is set.
type Progress struct {
	// Queued means that the backup waits for a running backup to end. The running backup cannot serve the request,
	// because it may have chosen its end offsets before the request arrived.
	Queued     bool  `json:"queued,omitempty"`
	Partitions int   `json:"partitions"`
	Copied     int   `json:"copied"` // partitions
	Bytes      int64 `json:"bytes"`
	// Retry is the cause for which the last attempt failed.
	Retry string `json:"retry,omitempty"`

	Point *Point       `json:"point,omitempty"`
	Error string       `json:"error,omitempty"`
	Code  errcode.Code `json:"code,omitempty"` // of Error
}

// Fail ends the backup with an error.
func (p *Progress) Fail(err error) {
	p.Error = err.Error()
	p.Code = errcode.Of(err)
}

// The values of Point.Secrets, which says how a restore point stores the cluster's secrets.
const (
	SecretsNone      = "none"
	SecretsEncrypted = "encrypted"
	SecretsLeftOut   = "left out"
)

// Point summarizes a restore point.
type Point struct {
	ID          string    `json:"id"`
	Cluster     string    `json:"cluster"`
	Time        time.Time `json:"time"`
	Topics      int       `json:"topics"`
	Excluded    int       `json:"excluded_topics"` // how many of Topics are stored without records
	Partitions  int       `json:"partitions"`
	Bytes       int64     `json:"bytes"`        // of copied records, even if shared with earlier points
	NewBytes    int64     `json:"new_bytes"`    // the part of Bytes that was written for this point
	TieredBytes int64     `json:"tiered_bytes"` // of the remote segments that the point names
	Secrets     string    `json:"secrets"`
	SecretCount int       `json:"secret_count"`
	// LostSegments counts the remote segments whose objects were missing, and FirstLost describes one of them.
	LostSegments int    `json:"lost_segments,omitempty"`
	FirstLost    string `json:"first_lost,omitempty"`
	// PinnedBy lists the restored clusters that keep the point from expiring. Only List sets it.
	PinnedBy []string `json:"pinned_by,omitempty"`
}

// Loss describes the records that the point lacks, or returns "".
func (p Point) Loss() string {
	if p.LostSegments == 0 {
		return ""
	}
	return fmt.Sprintf("backup %s has everything except %s that the store has lost (first: %s)",
		p.ID, human.Count(p.LostSegments, "remote segment", "remote segments"), p.FirstLost)
}

// ListRequest asks for the points that precede the point with the ID Before. If Before is empty, it asks for the newest
// points.
type ListRequest struct {
	Before string `json:"before,omitempty"`
}

// ListResponse is one page of points, newest first.
type ListResponse struct {
	Points []Point `json:"points"`
	// Unreadable has an error message for each point whose manifest is corrupt or of a later release.
	Unreadable []string `json:"unreadable,omitempty"`
	// Next is the value of Before for the next page, or "".
	Next string `json:"next,omitempty"`
}

// Status is the state of a cluster's backups.
type Status struct {
	Coordinator int32 `json:"coordinator"`
	IntervalMs  int64 `json:"interval_ms"` // 0 unless backups are scheduled
	Running     bool  `json:"running"`
	// Loaded is false until the coordinator has listed the store. After that, Last is nil if there is no point.
	Loaded bool   `json:"loaded"`
	Last   *Point `json:"last,omitempty"`
	AgeMs  int64  `json:"age_ms"` // of Last
	// Error is the cause of the last failure, until the next success.
	Error string `json:"error,omitempty"`
}

const (
	firstPoll = 20 * time.Millisecond
	lastPoll  = 500 * time.Millisecond
	// failoverTimeout is how long a client retries while the coordinator is unavailable. It exceeds the time
	// after which a dead broker is fenced.
	failoverTimeout = 30 * time.Second
)

// Run writes a restore point with everything that was committed before the call, and waits until it is
// stored. progress may be nil. If ctx ends first, the backup goes on.
func Run(ctx context.Context, to kmsg.Requestor, progress func(Progress)) (p Point, err error) {
	// The coordinator can change several times in a rolling restart, because the broker with the lowest ID takes the
	// role back when it returns.
	const maxAttempts = 4
	hasMoved := func(err error) bool { return errors.Is(err, errcode.CoordinatorMoved) }
	err = retry.Every(lastPoll).Times(maxAttempts).Do(ctx, hasMoved, func() error {
		p, err = runOnce(ctx, to, progress)
		return err
	})
	return p, err
}

// runOnce starts one backup and polls it until it ends.
func runOnce(ctx context.Context, to kmsg.Requestor, progress func(Progress)) (Point, error) {
	ticket, err := call[Ticket](ctx, to, Start, struct{}{})
	if err != nil {
		return Point{}, err
	}
	policy := retry.Policy{First: firstPoll, Max: lastPoll, PauseFirst: true}
	for range policy.Loop(ctx) {
		state, err := call[Progress](ctx, to, Poll, ticket)
		switch {
		case err != nil:
			return Point{}, fmt.Errorf("the result of the backup is unknown: %w", err)
		case state.Error != "":
			return Point{}, errcode.Errorf(state.Code, "the backup failed: %s", state.Error)
		case state.Point != nil:
			return *state.Point, nil
		case progress != nil:
			progress(state)
		}
	}
	return Point{}, ctx.Err()
}

// Points returns all of a cluster's points in one response.
func Points(ctx context.Context, to kmsg.Requestor) (all ListResponse, _ error) {
	for req := (ListRequest{}); ; {
		page, err := call[ListResponse](ctx, to, List, req)
		if err != nil {
			return ListResponse{}, err
		}
		all.Points = append(all.Points, page.Points...)
		all.Unreadable = append(all.Unreadable, page.Unreadable...)
		if page.Next == "" {
			return all, nil
		}
		req.Before = page.Next
	}
}

// noStoreError explains an operation.ErrUnsupported, whose own message would only distract from the remedy.
type noStoreError struct{ error }

func (noStoreError) Error() string {
	return "backups require ottla.tier.url on all brokers, which must run Ottla; set it with " +
		"`ottla config set cluster ottla.tier.url=file:///path`, or with an s3://, gs:// or abfss:// URL"
}

func (e noStoreError) Unwrap() error { return e.error }

// call runs an operation, and retries it while the coordinator is unavailable.
func call[Response any](ctx context.Context, to kmsg.Requestor, name string, req any) (resp Response, err error) {
	isMoving := func(err error) bool { return errors.Is(err, kerr.CoordinatorNotAvailable) }
	err = retry.Every(lastPoll).Within(failoverTimeout).Do(ctx, isMoving, func() error {
		resp, err = operation.Call[Response](ctx, to, name, req)
		return err
	})
	if errors.Is(err, operation.ErrUnsupported) {
		return resp, noStoreError{err}
	}
	return resp, err
}
