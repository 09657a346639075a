package servecmd

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/node/forming"
)

// This file chooses where a controller from `ottla init` records that its cluster has formed. Other nodes keep no such
// record, because deleting the log directories is the usual way to reset a Kafka cluster.

// packageStateDir is a writable directory of the Debian package, whose /etc/ottla is read-only and whose home directory
// is the log directory.
const packageStateDir = "/var/lib/ottla-node"

// membershipFile returns the name of a node's record. The backup key is random for each run of `ottla init`, so the
// record of an earlier cluster on the same machine does not apply. A node with a changed key writes a new record at its
// next start.
func membershipFile(node int, backupKey string) string {
	sum := sha256.Sum256([]byte(strings.TrimSpace(backupKey)))
	return fmt.Sprintf("formed-%d-%x", node, sum[:4])
}

// membership returns the places for the record of a node that src has loaded, or nil if the node keeps no record.
// container has the mounts of the node's container, and is nil outside one.
func (src *SettingsSource) membership(s *config.Config, container mounts) *forming.Membership {
	if src.File == "" || !s.IsController() || !strings.Contains(s.String(config.SuperUsers), "User:CN="+nodeSubject) {
		return nil
	}
	// The node's own directory may be read-only, or may be replaced by a fresh copy, so the record has several places.
	dirs := []string{filepath.Dir(src.File)}
	if profiles, err := command.ProfilesFile(); err == nil {
		dirs = append(dirs, filepath.Join(filepath.Dir(profiles), "nodes"))
	}
	if _, err := os.Stat(packageStateDir); err == nil {
		dirs = append(dirs, packageStateDir)
	}
	m := &forming.Membership{ConfigFile: src.File}
	for _, dir := range dirs {
		dir = physicalPath(dir)
		isInLogDir := slices.ContainsFunc(LogDirPaths(s), func(logDir string) bool {
			return strings.HasPrefix(dir+"/", physicalPath(logDir)+"/")
		})
		if !isInLogDir && container.transience(dir) == "" {
			m.Files = append(m.Files, filepath.Join(dir, membershipFile(int(s.NodeID()), src.BackupKey)))
		}
	}
	return m
}
