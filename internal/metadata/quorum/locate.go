package quorum

import (
	"fmt"
	"path/filepath"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sys/vfs"
)

// By default the metadata log is in the first of log.dirs. An operator who changes log.dirs from /a to /b,/a would thus
// point the node at /b, which has no metadata, while the cluster's topics are recorded in /a. A starting node calls
// Locate to find the log wherever it is.

// Locate returns the directory that holds a node's metadata log. If metadata.log.dir is not set, a
// new log is placed in the first of log.dirs, but an existing one is used wherever it is, so the
// order of log.dirs does not matter. Locate changes nothing.
//
// For a controller it returns an error if metadata.log.dir has no metadata log but one of log.dirs
// does, or if several directories have one and metadata.log.dir does not select one of them.
func Locate(fsys vfs.FS, s *config.Config) (string, error) {
	configured := s.MetadataLogDir()
	explicit := s.String(config.MetadataLogDir) != ""
	var voters, others []string // directories that have a voter's state, and directories that have only a metadata log
	for i, dir := range append([]string{configured}, s.LogDirs()...) {
		if i > 0 && filepath.Clean(dir) == filepath.Clean(configured) {
			if explicit {
				configured = dir // use the same form of the path, so that the directory is opened only once
			}
			continue
		}
		// A directory that cannot be read is reported when it is opened.
		state, _ := HasState(fsys, dir)
		log, _ := HasLog(fsys, dir)
		switch {
		case state:
			voters = append(voters, dir)
		case log:
			others = append(others, dir)
		}
	}
	// A controller prefers a directory with Raft state. A node that is only a broker cannot open such a directory.
	found := voters
	if len(found) == 0 || !s.IsController() {
		found = others
	}
	// Only a controller fails on an ambiguity. A broker's log is a copy that it can fetch again.
	switch {
	case len(found) == 0, explicit && (!s.IsController() || filepath.Clean(found[0]) == filepath.Clean(configured)):
		return configured, nil
	case explicit:
		return "", fmt.Errorf(
			"metadata.log.dir: %s has no metadata log, but %s has: set metadata.log.dir=%s, or remove the property",
			configured, found[0], found[0])
	case len(found) > 1 && s.IsController():
		return "", fmt.Errorf(
			"log.dirs: more than one metadata log, in %s: set metadata.log.dir to the directory with this cluster's "+
				"topics (`ottla dump --records` shows them)", strings.Join(found, " and "))
	}
	return found[0], nil
}
