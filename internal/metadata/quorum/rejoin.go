package quorum

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file has the two ways in which an operator gives up metadata on a stopped node, with `ottla storage recover`.
// Rejoin gives up the node's own history in favor of the other controllers'. AcceptLoss gives up whatever the other
// controllers had. In both cases the node's partition logs may have leader epochs and producer IDs that the remaining
// history will assign again, which leaveHistory makes safe.

// A stoppedNode is the locked metadata.log.dir of a node that is not running.
type stoppedNode struct {
	io.Closer // releases the lock

	settings *config.Config
	cfg      Config
	dir      string // path of __cluster_metadata-0
}

func lockNode(fsys vfs.FS, s *config.Config) (*stoppedNode, error) {
	path, err := Locate(fsys, s)
	if err != nil {
		return nil, err
	}
	meta, err := format.PeekMeta(fsys, path)
	if err != nil {
		return nil, fmt.Errorf("metadata.log.dir: %w", err)
	}
	lock, err := storage.Lock(fsys, path)
	if err != nil {
		return nil, fmt.Errorf("metadata.log.dir: %w; stop the node first", err)
	}
	cfg := Config{FS: fsys, Dir: path, NodeID: meta.NodeID, DirectoryID: meta.DirectoryID, ClusterID: meta.ClusterID}
	cfg.defaults()
	return &stoppedNode{Closer: lock, settings: s, cfg: cfg, dir: join(path, metadataDirName)}, nil
}

// leaveHistory prepares the node for metadata that may not continue img.
func (n *stoppedNode) leaveHistory(img *image.Image) error {
	if err := writeProducerFloor(n.cfg.FS, n.dir, img.NextProducerID()); err != nil || !n.settings.IsBroker() {
		return err
	}
	for _, dir := range n.settings.LogDirs() {
		_, err := format.PeekMeta(n.cfg.FS, dir)
		if errors.Is(err, fs.ErrNotExist) {
			continue // a new disk has no logs
		}
		if err := errors.Join(err, storage.MarkOtherHistory(n.cfg.FS, dir)); err != nil {
			return fmt.Errorf("log directory %s: %w", dir, err)
		}
	}
	return nil
}

// recordLoss adds an accepted loss to the node's destructive events. The node's metadata reached the offset end.
func (n *stoppedNode) recordLoss(why string, end model.Offset, now time.Time) error {
	events := destructive.File{FS: n.cfg.FS, Dir: n.cfg.Dir, Cluster: n.cfg.ClusterID.String()}
	cause := destructive.LossAccepted.Because(why)
	return events.Append(now, cause.In(model.TopicPartition{Topic: model.MetadataTopic}, end, end, 0))
}

// rejoinPrefix starts the name of a quarantine whose files are not corrupt, but were given up.
const rejoinPrefix = "rejoin-"

// Surrendered describes the metadata that Rejoin sets aside.
type Surrendered struct {
	Image *image.Image
	Dir   string // where the files are kept; "" in a preview
}

// Rejoin moves the metadata of a stopped node to the quarantine directory, so that the node fetches the other
// controllers' metadata at its next start. The partition logs stay. A voter remains a voter, under invariant Q9. If
// commit is false, nothing is changed.
func Rejoin(fsys vfs.FS, s *config.Config, now time.Time, commit bool) (Surrendered, error) {
	n, err := lockNode(fsys, s)
	if err != nil {
		return Surrendered{}, err
	}
	defer n.Close()
	got, err := salvage(&n.cfg, n.dir, noLimit)
	if err != nil {
		return Surrendered{}, err
	}
	var next *state
	if s.IsController() {
		if next, err = n.stateForRejoin(&got); err != nil {
			return Surrendered{}, err
		}
	}
	if !commit {
		return Surrendered{Image: got.img}, nil
	}
	if err := n.leaveHistory(got.img); err != nil {
		return Surrendered{}, err
	}
	box := newQuarantine(fsys, n.dir, now, n.cfg.Log, nil)
	box.named(rejoinPrefix + box.name)
	if next != nil {
		next.refill.quarantine = box.name // AcceptLoss can bring the files back until the refill is complete
		if err := box.restartRaft(next); err != nil {
			return Surrendered{}, err
		}
	}
	if err := box.takeLogs(SnapshotID{}); err != nil {
		return Surrendered{}, err
	}
	err = n.recordLoss("this node's metadata was set aside in favor of the controllers'", got.end, now)
	return Surrendered{Image: got.img, Dir: box.dir()}, err
}

// stateForRejoin returns the state of a member that has no log, and has forgotten its votes.
func (n *stoppedNode) stateForRejoin(got *salvaged) (*state, error) {
	s, err := checkDir(&n.cfg)
	if err != nil {
		return nil, err
	}
	next := s.rebuiltState(got)
	if len(without(next.voters, n.cfg.DirectoryID)) == 0 {
		return nil, errors.New("this controller knows no other voter from which it could fetch the metadata; " +
			"to continue with a broker's copy, see `ottla storage recover --help`")
	}
	next.term = max(next.term, pollTerm) + 1
	next.vote = 0
	next.changed = 0 // an index of the history that is given up
	next.refill = refill{since: next.term, votesLost: true}
	next.restartAt(position{}, SnapshotID{})
	return &next, nil
}

// Survivor describes the controller on which AcceptLoss has run.
type Survivor struct {
	Recovered
	Node    model.NodeID
	Cluster model.ClusterID
}

// AcceptLoss runs Recover on a stopped controller, and prepares its partition logs for the loss. If commit is false,
// nothing is changed.
func AcceptLoss(fsys vfs.FS, s *config.Config, commit bool) (Survivor, error) {
	n, err := lockNode(fsys, s)
	if err != nil {
		return Survivor{}, err
	}
	defer n.Close()
	self := Voter{ID: n.cfg.NodeID, DirectoryID: n.cfg.DirectoryID}
	out := Survivor{Node: self.ID, Cluster: n.cfg.ClusterID}
	// The preview goes first, so that a directory that cannot be recovered stays unchanged.
	if out.Recovered, err = Recover(fsys, n.cfg.Dir, self, false); err != nil || !commit {
		return out, err
	}
	got, err := salvage(&n.cfg, n.dir, noLimit)
	if err != nil {
		return out, err
	}
	if err := n.leaveHistory(got.img); err != nil {
		return out, err
	}
	if out.Recovered, err = Recover(fsys, n.cfg.Dir, self, true); err != nil {
		return out, err
	}
	return out, n.recordLoss("`ottla storage recover` made this controller the only voter", out.End, n.cfg.Now())
}
