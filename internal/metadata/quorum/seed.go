package quorum

import (
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A cluster that is restored from an object store (package tier/restore) must start with its topics and configs already
// in place, although no quorum has ever run on its disks. The restore builds that metadata as an image, and calls Seed
// for the directory of each controller.

// Seed initializes an existing metadata.log.dir that has no metadata as if the voters had already
// committed img, whose offset and epoch must be at least 0 and 1. It writes a snapshot and a state
// file with an empty Raft log after it, as the takeover of a Kafka log does.
//
// Every voter must be seeded with an equal image, and only once: a voter that is seeded again has
// forgotten its votes (invariant Q2). A controller that was not seeded has another directory ID, so
// it joins as a new voter and receives the snapshot.
func Seed(fsys vfs.FS, metaDir string, voters []Voter, img *image.Image, now int64) error {
	dir, err := createLogDir(fsys, metaDir, voters)
	if err != nil {
		return err
	}
	job := &snapshotJob{
		id: SnapshotID{End: img.Offset() + 1, Epoch: img.Epoch()},
		// The snapshot stands for Raft entry 1 on every voter, so their logs match from the start.
		at:      position{index: 1, term: uint64(img.Epoch())},
		img:     img,
		members: members{voters: voters},
		kraft:   kraftVersion,
		last:    now,
		now:     now,
	}
	if _, err := writeSnapshot(fsys, dir, batch.NewCodecs(), job); err != nil {
		return err
	}
	// The state file goes last, because it must never refer to a snapshot that does not exist.
	return replaceState(fsys, dir, &state{
		term:     job.at.term,
		commit:   job.at.index,
		trim:     job.at,
		snapshot: job.id,
		at:       job.at,
		members:  job.members,
		kraft:    job.kraft,
	})
}
