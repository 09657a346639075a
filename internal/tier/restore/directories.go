package restore

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file protects a node's directories during a restore, against two mistakes. A node that started after an
// interrupted restore would serve half of its logs as if they were complete. And a restore that was pointed at the
// directories of a live node would destroy its data.
//
// So a restore first puts a marker file into each directory, which must be empty, and removes the markers last. A node
// does not start while a marker exists, and a restore deletes data only in a directory that has a marker.

// MarkerName is the file that is in each directory of a node until its restore is complete. It holds the
// ID of the new cluster. Package storage ignores it, like other hidden files.
const MarkerName = ".restore-incomplete"

// CheckComplete returns an error if a directory of a node belongs to an unfinished restore.
func CheckComplete(fsys vfs.FS, s *config.Config) error {
	for _, dir := range directoriesOf(s) {
		if _, err := fsys.Stat(filepath.Join(dir, MarkerName)); err == nil {
			return fmt.Errorf("%s holds an incomplete restore; "+
				"if `ottla restore --execute` is no longer running, run it again", dir)
		}
	}
	return nil
}

// directoriesOf returns the metadata log directory, followed by the other directories of a node.
func directoriesOf(s *config.Config) []string {
	others := slices.DeleteFunc(s.LogDirs(), func(dir string) bool { return samePath(dir, s.MetadataLogDir()) })
	return append([]string{s.MetadataLogDir()}, others...)
}

func samePath(a, b string) bool { return filepath.Clean(a) == filepath.Clean(b) }

// disks is the state in which a restore finds the directories of a node.
type disks struct {
	fs    vfs.FS
	paths []string
	// marked is the cluster ID in the markers of an interrupted restore, or "".
	marked model.ClusterID
	// complete is set if that restore was interrupted while it removed its markers.
	complete bool
	// interrupted describes that restore if it can be continued, or is nil.
	interrupted *nodeState
	// occupied is the error for a directory that has data and no marker, or nil.
	occupied error
}

// inspectDisks reads the state of a node's directories. It changes nothing.
func inspectDisks(fsys vfs.FS, s *config.Config) (*disks, error) {
	d := &disks{fs: fsys, paths: directoriesOf(s)}
	var unmarked []string
	for _, dir := range d.paths {
		text, err := vfs.ReadFile(fsys, filepath.Join(dir, MarkerName), format.MaxMeta)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			unmarked = append(unmarked, dir)
		case err != nil:
			return nil, err
		default:
			d.marked = model.ClusterID(strings.TrimSpace(string(text)))
		}
	}
	for _, dir := range unmarked {
		names, err := contents(fsys, dir)
		if err != nil {
			return nil, err
		}
		if len(names) == 0 {
			continue
		}
		meta, err := format.PeekMeta(fsys, dir)
		// An unmarked directory of the same new cluster means that the restore was already removing its markers.
		if err == nil && d.marked != "" && meta.ClusterID == d.marked {
			d.complete = true
			continue
		}
		what := fmt.Sprintf("%q", names[:min(len(names), 3)])
		if err == nil {
			what = fmt.Sprintf("node %d of cluster %s", meta.NodeID, meta.ClusterID)
		}
		d.occupied = fmt.Errorf("%s is not empty: it holds %s. A restore never overwrites data; "+
			"move the directory away, or set log.dirs to an empty one", dir, what)
	}
	if d.marked == "" {
		return d, nil
	}
	return d, d.loadState()
}

// contents returns the names in a directory that are data.
func contents(fsys vfs.FS, dir string) ([]string, error) {
	names, err := vfs.Names(fsys, dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		return format.IsClutter(name) || name == format.LockName
	})
	slices.Sort(names)
	return names, err
}

// mark puts the marker into all directories. It removes the files of an interrupted restore, unless this restore
// continues it.
func (d *disks) mark(cluster model.ClusterID) error {
	resumes := d.interrupted != nil && d.marked == cluster
	for _, dir := range d.paths {
		if err := d.markOne(dir, cluster, resumes); err != nil {
			return fmt.Errorf("%s: %w", dir, err)
		}
	}
	return nil
}

func (d *disks) markOne(dir string, cluster model.ClusterID, resumes bool) error {
	if err := d.fs.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	lock, err := storage.Lock(d.fs, dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	names, err := contents(d.fs, dir)
	if err != nil {
		return err
	}
	marker := filepath.Join(dir, MarkerName)
	// Check again under the lock, before anything is deleted.
	if _, err := d.fs.Stat(marker); err != nil && len(names) > 0 {
		return errors.New("the directory was filled after the restore had been planned")
	}
	obsolete := append([]string{stateName, journalName}, names...)
	if resumes {
		// The partitions can be continued. The metadata log is written in one step, so it starts over.
		obsolete = []string{model.TopicPartition{Topic: model.MetadataTopic}.String()}
	}
	for _, name := range obsolete {
		if err := d.fs.RemoveAll(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return vfs.WriteFileSync(d.fs, marker, []byte(cluster+"\n"), 0o644)
}

// unmark removes the markers, which lets the node start. The progress files go last, because a run that is interrupted
// between two markers still needs them.
func (d *disks) unmark() error {
	for _, dir := range d.paths {
		if err := d.fs.Remove(filepath.Join(dir, MarkerName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := d.fs.SyncDir(dir); err != nil {
			return err
		}
	}
	return errors.Join(d.fs.RemoveAll(d.file(stateName)), d.fs.RemoveAll(d.file(journalName)))
}
