package node

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/samples"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file keeps a broker's samples for the console's charts. They are saved in a file, because a rolling restart would
// otherwise erase the past on every broker, just when an operator wants to compare before and after.

// samplesPerSave is the most minutes that a crash loses. Saves are rare, because an idle node should leave its disk alone.
const samplesPerSave = 15

// sampler is the state of the sampling.
type sampler struct {
	meter   sampleMeter
	unsaved atomic.Int32 // samples since the last save
	saving  atomic.Bool

	mu  sync.Mutex
	day samples.Day
}

func (n *Node) samplesPath() string { return filepath.Join(n.metaDir, format.SamplesFile) }

// startSampling loads the samples of earlier runs, and adds one each minute until ctx ends.
func (n *Node) startSampling(ctx context.Context) {
	s := &n.sampler
	data, err := vfs.ReadFile(n.cfg.FS, n.samplesPath(), samples.MaxBytes)
	if err == nil {
		s.day, err = samples.Decode(data, n.clusterID.String())
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.log(nodeLogger).Warn("cannot read the samples of earlier runs; the console's charts start now",
			"file", n.samplesPath(), "error", err)
	}
	s.meter.since = time.Now()
	s.meter.restarted = s.day.Last() == samples.MinuteOf(s.meter.since)
	operation.Handle(&n.operations, samples.Operation, acl.Describe, s.serve)
	n.scheduleSample(ctx)
}

// scheduleSample takes a sample at the next full minute, and then schedules another.
func (n *Node) scheduleSample(ctx context.Context) {
	// By a wall clock that is being adjusted, a timer can fire slightly early. It must not fire again for that minute.
	const early = time.Second
	next := samples.MinuteOf(time.Now().Add(early)) + 1
	n.runAfter(ctx, time.Until(next.Time()), func() {
		n.takeSample(ctx, samples.MinuteOf(time.Now().Add(early)))
		n.scheduleSample(ctx)
	})
}

func (n *Node) takeSample(ctx context.Context, at samples.Minute) {
	s := &n.sampler
	values := s.meter.measure(ctx, n.broker, n.metrics)
	s.mu.Lock()
	s.day.Add(at, values)
	s.mu.Unlock()

	if s.unsaved.Add(1) >= samplesPerSave && s.saving.CompareAndSwap(false, true) {
		n.runs.Go(func() { // a stalled disk must not stop the sampling
			defer s.saving.Store(false)
			n.saveSamples()
		})
	}
}

// saveSamples writes the file, if there are new samples. Calls must not be concurrent.
func (n *Node) saveSamples() {
	s := &n.sampler
	if s.unsaved.Load() == 0 || n.meta.Failed() != nil || n.meta.Full() {
		return
	}
	s.unsaved.Store(0)
	s.mu.Lock()
	data := s.day.Encode(n.clusterID.String())
	s.mu.Unlock()
	if err := vfs.WriteFileSync(n.cfg.FS, n.samplesPath(), data, 0o644); err != nil {
		// The disk monitor reports a failing disk. This failure only leaves a gap in the charts after a restart.
		n.log(nodeLogger).Debug("cannot save the samples", "file", n.samplesPath(), "error", err)
	}
}

// serve handles samples.Operation.
func (s *sampler) serve(_ context.Context, caller operation.Caller, req samples.Request) (samples.Response, error) {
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
