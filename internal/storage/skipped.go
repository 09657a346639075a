package storage

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Skip is a range of offsets, [From, To), whose records a replica has given up. The placeholder batches
// there have the leader epochs of those records, so epochs cannot show that another replica differs.
// Replicas compare their lists of skips instead.
type Skip struct {
	From model.Offset `json:"from"`
	To   model.Offset `json:"to"`

	// Node gave up the records while the partition had the leader epoch Epoch. They tell apart two
	// losses of the same offsets.
	Node  model.NodeID `json:"node"`
	Epoch model.Epoch  `json:"epoch"`
}

// Overlaps reports whether the skip has an offset in [from, to).
func (s Skip) Overlaps(from, to model.Offset) bool { return max(s.From, from) < min(s.To, to) }

// FirstDifference returns the first offset in [from, to) at which logs with the skips a and b may have
// different records, although their leader epochs agree. It returns false if there is none.
func FirstDifference(a, b []Skip, from, to model.Offset) (model.Offset, bool) {
	first := to
	for _, s := range slices.Concat(a, b) {
		shared := slices.Contains(a, s) && slices.Contains(b, s)
		if !shared && s.Overlaps(from, to) {
			first = min(first, max(s.From, from))
		}
	}
	return first, first < to
}

// Skips returns the log's skips. The caller must not modify them.
func (r *Repair) Skips() []Skip {
	if skips := r.skips.Load(); skips != nil {
		return *skips
	}
	return nil
}

// AddSkip durably adds a skip. It must precede the change that it describes, which a crash could
// otherwise hide.
func (r *Repair) AddSkip(s Skip) error {
	return r.log.doHere(func() error {
		if slices.Contains(r.Skips(), s) {
			return nil
		}
		return r.replaceSkips(append(slices.Clone(r.Skips()), s))
	})
}

// AdoptSkips durably replaces a follower's skips with those of the leader of epoch e. The log must have
// been truncated at their FirstDifference.
func (r *Repair) AdoptSkips(e model.Epoch, skips []Skip) error {
	return r.log.doHere(func() error {
		if e < r.log.term {
			return ErrFenced
		}
		return r.replaceSkips(skips)
	})
}

// replaceSkips runs on the writer of an open log.
func (r *Repair) replaceSkips(skips []Skip) error {
	if err := r.log.usable(); err != nil {
		return err
	}
	if err := r.saveSkips(skips); err != nil {
		return r.log.writeError(err)
	}
	return nil
}

const (
	skipsVersion = "0"
	skipLine     = "%d %d %d %d"
)

// saveSkips writes format.SkippedName, unless the log already has these skips.
func (r *Repair) saveSkips(skips []Skip) error {
	if slices.Equal(skips, r.Skips()) {
		return nil
	}
	text := []byte(skipsVersion + "\n")
	for _, s := range skips {
		text = fmt.Appendf(text, skipLine+"\n", s.From, s.To, s.Node, s.Epoch)
	}
	name := filepath.Join(r.log.dir, format.SkippedName)
	if err := vfs.WriteFileSync(r.log.disk.fs, name, appendChecksum(text), 0o644); err != nil {
		return err
	}
	r.skips.Store(&skips)
	return nil
}

// loadSkips reads the skips of a log that is being opened. known has those of the log that it
// replaces, if any, which outlive the loss of their file.
func (r *Repair) loadSkips(names map[string]bool, known []Skip) error {
	l := r.log
	if len(known) > 0 || !names[format.SkippedName] {
		return r.saveSkips(known)
	}
	skips, err := readSkips(l.disk.fs, l.dir)
	if errors.Is(err, format.ErrCorrupt) {
		l.disk.corruptions.Inc()
		l.disk.log.Error("corrupt list of skipped offsets; followers that may differ will copy the leader's log again",
			"log", l.dir, "error", err)
		return r.saveSkips([]Skip{{To: noLimit, Node: model.NoNode, Epoch: model.NoEpoch}})
	}
	r.skips.Store(&skips)
	return err
}

func readSkips(fsys vfs.FS, dir string) ([]Skip, error) {
	lines, err := readChecksummed(fsys, filepath.Join(dir, format.SkippedName))
	if err != nil {
		return nil, err
	}
	if lines[0] != skipsVersion {
		return nil, fmt.Errorf("%w: header %q", format.ErrCorrupt, lines[0])
	}
	var skips []Skip
	for _, line := range lines[1:] {
		var s Skip
		if _, err := fmt.Sscanf(line, skipLine, &s.From, &s.To, &s.Node, &s.Epoch); err != nil {
			return nil, fmt.Errorf("%w: line %q", format.ErrCorrupt, line)
		}
		skips = append(skips, s)
	}
	return skips, nil
}
