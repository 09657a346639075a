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

// This file records the losses that an operator has accepted, so that replicas do not silently differ afterwards.
//
// Say that the leader loses the offsets 100 to 109 to corruption while a follower is down, and the operator accepts the
// loss. The leader now has an empty batch there, and the follower returns with the original records. Kafka's check for
// diverging logs sees no difference, because the empty batch has the leader epoch of the lost records. Each replica
// therefore lists such ranges, called skips, in the file ottla-skipped-offsets. A follower compares its list with the
// leader's list, and fetches the log again from the first difference.

// Skip is a range of offsets, [From, To), whose records a replica has given up.
type Skip struct {
	From model.Offset `json:"from"`
	To   model.Offset `json:"to"`

	// Node is the node that gave up the records, and Epoch was the partition's leader epoch at that time. These fields
	// distinguish two losses of the same offsets.
	Node  model.NodeID `json:"node"`
	Epoch model.Epoch  `json:"epoch"`
}

// Accepted reports whether a node has given up the records. Any other skip only says that replicas may differ.
func (s Skip) Accepted() bool { return s.Node != model.NoNode }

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

// HasOtherHistory reports whether a log with the skips a has a mark of another history (epoch_reused.go) that a log with
// the skips b lacks. The two logs may then differ anywhere, even below their start offsets.
func HasOtherHistory(a, b []Skip) bool {
	return slices.ContainsFunc(a, func(s Skip) bool { return !s.Accepted() && !slices.Contains(b, s) })
}

// Skips returns the log's skips. The caller must not modify them.
func (r *Repair) Skips() []Skip {
	if skips := r.skips.Load(); skips != nil {
		return *skips
	}
	return nil
}

// SkipEpoch returns the latest leader epoch of the log's skips, or NoEpoch.
func (r *Repair) SkipEpoch() model.Epoch {
	latest := model.NoEpoch
	for _, s := range r.Skips() {
		latest = max(latest, s.Epoch)
	}
	return latest
}

// AddSkip durably adds a skip. Call it before giving up the records. In the other order, a crash in between would leave
// a changed log without a skip that shows it.
func (r *Repair) AddSkip(s Skip) error {
	return r.log.doHere(func() error {
		if slices.Contains(r.Skips(), s) {
			return nil
		}
		return r.replaceSkips(append(slices.Clone(r.Skips()), s))
	})
}

// AdoptSkips durably replaces a follower's skips with the list from the leader of epoch e. The log must already have
// been truncated at the FirstDifference of the two lists.
func (r *Repair) AdoptSkips(e model.Epoch, skips []Skip) error {
	return r.log.doHere(func() error {
		if e < r.log.term {
			return ErrFenced
		}
		return r.replaceSkips(skips)
	})
}

// replaceSkips saves a new list for an open log. It runs on the log's writer.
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

// loadSkips reads the skips of a log that is being opened. If a repair is reopening the log, known is the list that the
// log had in memory. That list is then written instead, because the file may have been lost.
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
		// Any range may have been in the list, so use one skip that covers all offsets.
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
