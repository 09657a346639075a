package quorum

import (
	"errors"
	"io/fs"
	"math"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// A controller has its recent metadata records twice, in the Raft log and in the metadata log. Say offset 40 is corrupt
// in the Raft log and offset 70 in the metadata log. Neither log can be replayed to its end, but together they have
// every record. The repairs in repair.go call salvage to combine them.

// salvaged is the metadata that can be rebuilt from the intact parts of a directory.
type salvaged struct {
	img  *image.Image
	end  model.Offset
	last int64 // timestamp of the last batch, ms
	loggedQuorum
}

const noLimit = model.Offset(math.MaxInt64)

// salvage rebuilds the metadata image. It loads the newest readable snapshot and replays batches up
// to limit, taking each from the Raft log or the metadata log, whichever has it. It stops before a
// metadata transaction that it cannot finish. Uncommitted entries of the Raft log are replayed too.
// It modifies no files.
func salvage(cfg *Config, dir string, limit model.Offset) (salvaged, error) {
	now, err := newestSnapshot(cfg, dir, limit)
	if err != nil {
		return now, err
	}
	// now advances with every batch. whole is the latest state outside a metadata transaction, which is the only kind
	// of state that a snapshot can hold.
	whole := now
	take := func(b batch.Batch) error {
		// Accept only the batch that directly continues the image, so that the result never has a gap.
		if b.BaseOffset() != now.end || b.NextOffset() > limit || now.end > 0 && b.LeaderEpoch() < now.img.Epoch() {
			return nil
		}
		img, _, err := replayBatch(cfg.Codecs, now.img, b)
		if err == nil && b.Control() {
			err = now.learn(cfg.Codecs, b)
		}
		if err != nil {
			return err
		}
		now.img = img
		now.end = b.NextOffset()
		now.last = b.MaxTimestamp()
		if !img.InTransaction() {
			whole = now
		}
		return nil
	}

	// Each log can get the replay past a hole in the other, so alternate until a round makes no progress.
	for before := model.NoOffset; now.end > before; {
		before = now.end
		// Try the Raft log first, because its checksums also cover the offsets and epochs of the
		// batches.
		_, err := scanLog(cfg.FS, join(dir, raftDirName), func(b batch.Batch, _ placement) error {
			_, data, _, err := checkEntry(cfg.Codecs, b)
			if err != nil {
				return err
			}
			return eachBatch(data, take)
		})
		if err == nil {
			_, err = scanLog(cfg.FS, dir, func(b batch.Batch, p placement) error {
				// The batch lies in a damaged range, and no checksum covers its base offset. It could be applied at the
				// wrong place.
				if p == stranded {
					return nil
				}
				return take(b)
			})
		}
		if err != nil {
			return whole, err
		}
	}
	return whole, nil
}

// newestSnapshot loads the newest intact snapshot up to limit; without one the image is empty.
func newestSnapshot(cfg *Config, dir string, limit model.Offset) (salvaged, error) {
	list, err := cfg.FS.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return salvaged{}, err
	}
	for _, e := range slices.Backward(list) { // name order is offset order
		id, ok := parseSnapshotName(e.Name())
		if !ok || id.End == 0 || id.End > limit {
			continue
		}
		if img, logged, err := loadSnapshot(cfg.FS, snapshotName(dir, id), cfg.Codecs, id); err == nil {
			return salvaged{img: img, end: id.End, loggedQuorum: logged}, nil
		}
	}
	return salvaged{img: image.Empty()}, nil
}

func (v *salvaged) id() SnapshotID { return SnapshotID{v.end, v.img.Epoch()} }
