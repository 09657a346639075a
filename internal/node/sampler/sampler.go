// Package sampler measures a broker each minute, for the console's charts. The samples are saved in a file, because a
// rolling restart would otherwise erase the past on every broker, just when an operator wants to compare before and
// after.
//
// To run the main tests of this package:
//
//	go test ./internal/node -run Samples
package sampler

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/samples"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/vfs"
)

// samplesPerSave is the most minutes that a crash loses. Saves are rare, because an idle node should leave its disk
// alone.
const samplesPerSave = 15

// Config configures a Sampler.
type Config struct {
	Broker     *broker.Broker
	Metrics    *metric.Registry
	Operations *operation.Table // gets samples.Operation
	ClusterID  model.ClusterID
	FS         vfs.FS
	Dir        *storage.LogDir // holds the file
	Path       string
	Log        *slog.Logger
	// Go runs f in the background. After runs it after a pause, unless ctx ends first. The node's shutdown waits for
	// both.
	Go    func(f func())
	After func(ctx context.Context, pause time.Duration, f func())
}

// A Sampler keeps the samples of the last day. The zero value takes none until Start is called.
type Sampler struct {
	cfg     Config
	Meter   Meter
	unsaved atomic.Int32 // samples since the last save
	saving  atomic.Bool

	mu  sync.Mutex
	day samples.Day
}

// Start loads the samples of earlier runs, and adds one each minute until ctx ends.
func (s *Sampler) Start(ctx context.Context, cfg Config) {
	s.cfg = cfg
	data, err := vfs.ReadFile(s.cfg.FS, s.cfg.Path, samples.MaxBytes)
	if err == nil {
		s.day, err = samples.Decode(data, s.cfg.ClusterID.String())
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.cfg.Log.Warn("cannot read the samples of earlier runs; the console's charts start now",
			"file", s.cfg.Path, "error", err)
	}
	s.Meter.since = time.Now()
	s.Meter.restarted = s.day.Last() == samples.MinuteOf(s.Meter.since)
	operation.Handle(cfg.Operations, samples.Operation, acl.Describe, s.serve)
	s.schedule(ctx)
}

// schedule takes a sample at the next full minute, and then schedules another.
func (s *Sampler) schedule(ctx context.Context) {
	// By a wall clock that is being adjusted, a timer can fire slightly early. It must not fire again for that minute.
	const early = time.Second
	next := samples.MinuteOf(time.Now().Add(early)) + 1
	s.cfg.After(ctx, time.Until(next.Time()), func() {
		s.take(ctx, samples.MinuteOf(time.Now().Add(early)))
		s.schedule(ctx)
	})
}

func (s *Sampler) take(ctx context.Context, at samples.Minute) {
	values := s.Meter.Measure(ctx, s.cfg.Broker, s.cfg.Metrics)
	s.mu.Lock()
	s.day.Add(at, values)
	s.mu.Unlock()

	if s.unsaved.Add(1) >= samplesPerSave && s.saving.CompareAndSwap(false, true) {
		s.cfg.Go(func() { // a stalled disk must not stop the sampling
			defer s.saving.Store(false)
			s.Save()
		})
	}
}

// Save writes the file, if there are new samples. Calls must not be concurrent.
func (s *Sampler) Save() {
	if s.unsaved.Load() == 0 || s.cfg.Dir.Failed() != nil || s.cfg.Dir.Full() {
		return
	}
	s.unsaved.Store(0)
	s.mu.Lock()
	data := s.day.Encode(s.cfg.ClusterID.String())
	s.mu.Unlock()
	if err := vfs.WriteFileSync(s.cfg.FS, s.cfg.Path, data, 0o644); err != nil {
		// The disk monitor reports a failing disk. This failure only leaves a gap in the charts after a restart.
		s.cfg.Log.Debug("cannot save the samples", "file", s.cfg.Path, "error", err)
	}
}

// serve handles samples.Operation.
func (s *Sampler) serve(_ context.Context, caller operation.Caller, req samples.Request) (samples.Response, error) {
	var resp samples.Response
	if len(req.Keys) > samples.MaxKeys || req.Count < 0 || req.Count > samples.PerDay {
		return resp, operation.Errorf(kerr.InvalidRequest,
			"a request can have up to %d series of 0 to %d samples", samples.MaxKeys, samples.PerDay)
	}
	for _, key := range req.Keys {
		if key.Kind == samples.GroupLag && !caller.May(acl.Describe, acl.Group, key.Name) {
			return resp, operation.Errorf(kerr.GroupAuthorizationFailed, "a group's lag requires DESCRIBE on the group")
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range req.Keys {
		resp.Series = append(resp.Series, s.day.Read(key, req.Last, req.Count))
	}
	return resp, nil
}
