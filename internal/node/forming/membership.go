package forming

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/text/human"
)

// maxRecordBytes limits the size of a record, which is one line with a cluster ID.
const maxRecordBytes = 4 << 10

// Membership locates the record that a controller has been part of a cluster (docs/formats/init.md).
type Membership struct {
	// Files are the places for the record, all outside the log directories. The node uses each one that it can write.
	Files []string
	// ConfigFile is the node's properties file, for the commands in an error.
	ConfigFile string
}

// Record stores the ID of the node's cluster. It returns an error if no file has the ID afterwards.
func (m *Membership) Record(fsys vfs.FS, cluster model.ClusterID) error {
	text := []byte(cluster + "\n")
	errs := []error{errors.New("no directory outside the log directories is writable and persistent")}
	isRecorded := false
	for _, file := range m.Files {
		stored, err := vfs.ReadFile(fsys, file, maxRecordBytes)
		if err != nil || !bytes.Equal(stored, text) {
			err = write(fsys, file, text)
		}
		isRecorded = isRecorded || err == nil
		errs = append(errs, err)
	}
	if isRecorded {
		return nil
	}
	return errors.Join(errs...)
}

func write(fsys vfs.FS, file string, text []byte) error {
	if err := fsys.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	return vfs.WriteFileSync(fsys, file, text, 0o644)
}

// check returns an error unless the node, whose metadata directory dir has no metadata, may form a cluster. formatted is
// the ID with which a controller was formatted, or "".
func (m *Membership) check(fsys vfs.FS, dir string, formatted model.ClusterID) error {
	var found string
	var clusters []model.ClusterID
	for _, file := range m.Files {
		if _, err := fsys.Stat(file); err == nil {
			text, _ := vfs.ReadFile(fsys, file, maxRecordBytes) // a record counts even without its cluster ID
			clusters = append(clusters, model.ClusterID(bytes.TrimSpace(text)))
			found = file
		}
	}
	config := human.ShellWord(m.ConfigFile)
	format := fmt.Sprintf("run `ottla storage format --config %s --cluster-id $(ottla storage random-uuid)` on one "+
		"controller", config)
	const mount = "If the disk is not mounted, mount it"
	restore := fmt.Sprintf("If the disks of all controllers are lost, run `ottla restore STORE --config %s` on "+
		"each node", config)
	switch {
	// A start script may format empty directories with the old ID, so only a new ID shows the operator's choice.
	case formatted != "" && !slices.Contains(clusters, formatted):
		return nil
	case found != "":
		return fmt.Errorf("%w: %s has no metadata, but %s records that this node has been part of a cluster. %s. "+
			"If other controllers have the metadata, start them; controller.quorum.voters must list them. %s. "+
			"To start without the data, %s", ErrRejected, dir, found, mount, restore, format)
	case !slices.ContainsFunc(m.Files, func(file string) bool { return canWrite(fsys, file) }):
		return fmt.Errorf("%w: %s has no metadata, and this node cannot tell whether it has run before, because "+
			"it has no writable, persistent directory for that record%s. %s. %s. For the cluster's first start, %s",
			ErrRejected, dir, m.tried(), mount, restore, format)
	}
	return nil
}

func canWrite(fsys vfs.FS, file string) bool {
	probe := filepath.Join(filepath.Dir(file), "."+filepath.Base(file))
	return write(fsys, probe, nil) == nil && fsys.Remove(probe) == nil
}

func (m *Membership) tried() string {
	var dirs []string
	for _, file := range m.Files {
		dirs = append(dirs, filepath.Dir(file))
	}
	if len(dirs) == 0 {
		return ""
	}
	return " (it has tried " + strings.Join(dirs, ", ") + ")"
}
