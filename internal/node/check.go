package node

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/node/auth"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/tier"
	"ottla.dev/ottla/internal/tier/restore"
)

// Check runs the checks of a start that need neither a port nor another node. The error means that the node would not
// start, or could not join its cluster. Check writes nothing and does not use the network.
func Check(fsys vfs.FS, s *config.Config, openBucket objstore.Opener, now time.Time) (warnings []string, _ error) {
	_, invalidUsers := initialUsers(s)
	errs := []error{invalidUsers, cmp.Or(s.CheckOpenings(), checkACLsOnDisk(fsys, s))}
	errs = append(errs, tier.Locations{Settings: s, FS: fsys, OpenBucket: openBucket}.CheckOwn())
	warnings, insecure := auth.Check(fsys, s, now)
	warnings = slices.Concat(warnings, checkLogDirs(fsys, s), auth.CheckMetricsLogin(s))
	return warnings, errors.Join(append(errs, insecure)...)
}

// checkLogDirs returns only warnings, because the properties may belong to another machine with the same paths.
func checkLogDirs(fsys vfs.FS, s *config.Config) (warnings []string) {
	const onThisMachine = "on this machine, the node would not start: "
	if err := restore.CheckComplete(fsys, s); err != nil {
		warnings = append(warnings, onThisMachine+err.Error())
	}
	for _, dir := range slices.Compact(slices.Sorted(slices.Values(append(s.LogDirs(), s.MetadataLogDir())))) {
		if info, err := fsys.Stat(dir); err == nil && !info.IsDir() {
			warnings = append(warnings, fmt.Sprintf("on this machine, the log directory %s is a file", dir))
		} else if meta, err := format.PeekMeta(fsys, dir); err == nil && meta.NodeID != s.NodeID() {
			warnings = append(warnings, fmt.Sprintf("%snode.id is %d, but the log directory %s belongs to node %d",
				onThisMachine, s.NodeID(), dir, meta.NodeID))
		}
	}
	return warnings
}
