package directory

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/warnlist"
)

const (
	// Files are committed and cleaned up together, until a group has this many or is this old.
	groupFiles = 256
	groupTime  = time.Second

	// maxWarnings bounds the warnings of a scan in the status, and the warnings about one file's content.
	maxWarnings = 10
)

// source is a task.
type source struct {
	*settings
	env  connect.Env
	task connect.SourceTask

	known   map[string]*known
	scans   int
	census  census
	waiting int             // files that are ready, besides the current one
	recent  warnlist.Recent // warnings about the content of the last files
}

func (s *source) run(ctx context.Context) (err error) {
	for range retry.Every(s.poll).Loop(ctx) {
		if s.census, err = s.scan(); err != nil {
			return err
		}
		for ready := s.census.ready; len(ready) > 0; {
			n, err := s.readGroup(ctx, ready)
			if err != nil {
				return err
			}
			ready = ready[n:]
		}
		activity := "waiting for files in " + s.input
		var postponed []string
		for _, k := range s.census.ready {
			if k.blocked != "" {
				s.census.warn(k.blocked)
			}
			if k.postponed != "" {
				postponed = append(postponed, k.postponed)
			}
		}
		if s.waiting = len(postponed); s.waiting > 0 {
			activity += "; " + postponed[0]
		}
		if s.census.young > 0 {
			activity += fmt.Sprintf("; %d younger than file.minimum.age.ms", s.census.young)
		}
		if s.census.unmatched > 0 {
			activity += fmt.Sprintf("; %d not matched by input.file.pattern", s.census.unmatched)
		}
		s.report(connect.Progress{Activity: activity})
	}
	return ctx.Err()
}

func (s *source) report(p connect.Progress) {
	p.Gauges = map[string]float64{"waiting_files": float64(s.waiting + s.census.young)}
	p.Warnings = slices.Concat(warnlist.Limit(s.census.warnings, maxWarnings, warnlist.NotShown), s.recent.List())
	s.env.Host.Report(p)
}

// warn logs a warning, and shows it in the status until later ones displace it.
func (s *source) warn(text string) {
	s.env.Log.Warn(text)
	s.recent.Add(text)
}

// readGroup reads the first n files, and cleans up those that it has finished, also if a later one
// fails.
func (s *source) readGroup(ctx context.Context, ready []*known) (n int, err error) {
	var done, attempted []*file
	defer func() {
		for _, f := range attempted {
			f.release()
		}
	}()
	changed := false
	for began := time.Now(); err == nil && n < min(len(ready), groupFiles) &&
		(n == 0 || time.Since(began) < groupTime); n++ {
		s.waiting = len(ready) - n - 1
		f := &file{
			source:    s,
			known:     ready[n],
			partition: connect.NewSourcePartition(map[string]any{"fileName": ready[n].name}),
		}
		attempted = append(attempted, f)
		switch err = f.read(ctx); {
		case errors.Is(err, errClaimed), errors.Is(err, errUnfinished):
			err = nil
		case err == nil:
			done = append(done, f)
		case errors.Is(err, errChanged):
			// the next scan finds its new version
			changed = true
			err = nil
		}
	}
	if ctx.Err() != nil {
		return n, ctx.Err()
	}
	if changed && err == nil { // the next attempt resumes from the committed offset
		err = s.task.Commit(ctx)
	}
	cleanup := s.finish(ctx, done)
	if err == nil {
		err = cleanup
	}
	return n, err
}

// finish commits the offsets of files, applies the cleanup policy, and deletes the offsets of the
// files that are gone.
func (s *source) finish(ctx context.Context, done []*file) error {
	if len(done) == 0 {
		return nil
	}
	if err := s.task.Commit(ctx); err != nil {
		return err
	}
	for _, f := range done {
		gone, err := f.cleanUp()
		f.cleaned = err == nil
		switch {
		case errors.Is(err, errChanged), errors.Is(err, fs.ErrNotExist) && f.unchanged() != nil:
		case err != nil:
			return fmt.Errorf("cannot move or delete %s, whose records are in Kafka: %w", f.name, err)
		case gone:
			delete(s.known, f.name)
			s.task.Advance(connect.Position{Partition: f.partition})
		default:
			f.settled = true
			if f.at.damaged() {
				f.warning = f.name +
					" was skipped in whole or in part, and has been left in input.path: repair or remove it"
			}
		}
	}
	return s.task.Commit(ctx) // before the next file of the same name looks up its offset
}
