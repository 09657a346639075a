package servecmd

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sys/objstore"
)

// This file checks a container's volumes. Say a Compose file mounts its volume at /var/lib/kafka, and the engine mounts
// an anonymous volume at /var/lib/kafka/data, because the image declares one. The node then works, but loses all
// records at `docker compose down`. Only the table of mounts shows that in time.

// A mount is a line of /proc/self/mountinfo.
type mount struct {
	source string // the mounted directory, as a path within its file system
	target string
	fsType string
}

// mounts are in the kernel's order, in which a later mount hides an earlier mount with the same target.
type mounts []mount

// readMounts returns no mounts if /proc is not available.
func readMounts() mounts {
	text, _ := os.ReadFile("/proc/self/mountinfo")
	return parseMounts(string(text))
}

func parseMounts(mountinfo string) (all mounts) {
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
	for line := range strings.Lines(mountinfo) {
		place, fileSystem, _ := strings.Cut(line, " - ")
		fields := strings.Fields(place) // ID, parent, device, root, mount point, …
		if len(fields) < 5 {
			continue
		}
		fsType, _, _ := strings.Cut(fileSystem, " ")
		all = append(all, mount{source: fields[3], target: unescape.Replace(fields[4]), fsType: fsType})
	}
	return all
}

// holding returns the mount that has the files of an absolute path.
func (all mounts) holding(path string) mount {
	found := mount{target: "/"}
	for _, m := range all {
		if strings.HasPrefix(path+"/", m.target+"/") && len(m.target) >= len(found.target) {
			found = m
		}
	}
	return found
}

// anonymousSource matches the directory that an engine creates for a VOLUME of the image: that of Docker and Podman, of
// containerd, and of CRI-O. Only the end of the path counts, because an engine that itself runs in a container has all
// its volumes below an anonymous volume of the outer engine.
const anonymousSource = `/[0-9a-f]{64}/_data$|/volumes/[0-9a-f]{64}$|/[0-9a-f]{64}/userdata/mounts/`

func (m mount) isAnonymous() bool { return regexp.MustCompile(anonymousSource).MatchString(m.source) }

// firstMounted returns the first of dirs at which the user has mounted something, or "".
func (all mounts) firstMounted(dirs []string) string {
	for _, dir := range dirs {
		m := all.holding(dir)
		// Bitnami's volume is a parent of the log directory. A mount at another parent, such as /tmp, is scratch space.
		isForData := m.target == dir || dir == bitnamiDataDir && m.target != "/"
		if isForData && !m.isAnonymous() {
			return dir
		}
	}
	return ""
}

// transience returns why a new container would lack the files of a directory, or "" if the directory is on a volume.
func (all mounts) transience(dir string) string {
	switch m := all.holding(dir); {
	case len(all) == 0: // nothing is known
		return ""
	case m.target == "/":
		return "it is in the container's own file system"
	case m.fsType == "tmpfs" || m.fsType == "ramfs":
		return m.target + " is in memory"
	case m.isAnonymous():
		return m.target + " is an anonymous volume"
	}
	return ""
}

// warnOutsideVolumes warns of each directory with data that would not outlast the container.
func warnOutsideVolumes(s *config.Config, all mounts, log *slog.Logger) {
	dirs := slices.Clone(LogDirPaths(s))
	for _, key := range []config.StringKey{config.OttlaTierURL, config.OttlaIcebergWarehouse} {
		location := s.String(key)
		address, _ := objstore.ParseLocation(objstore.Location{URL: location}) // the node reports any error
		if address.Dir != "" {
			dirs = append(dirs, address.Dir)
		} else if filepath.IsAbs(location) {
			dirs = append(dirs, location)
		}
	}
	for _, dir := range dirs {
		if cause := all.transience(physicalPath(dir)); cause != "" {
			log.Warn("data is not on a mounted volume, and is lost when the container is removed; "+
				"mount a named volume or a directory of the host there", "dir", dir, "cause", cause)
		}
	}
}

// physicalPath returns the absolute path, without symbolic links, of a directory that need not exist yet.
func physicalPath(dir string) string {
	if absolute, err := filepath.Abs(dir); err == nil {
		dir = absolute
	}
	parent, _ := existing(dir)
	resolved, err := filepath.EvalSymlinks(parent)
	if err != nil {
		return dir
	}
	return filepath.Join(resolved, strings.TrimPrefix(dir, parent))
}

// explainVolumeAccess adds the remedy to the failure of a node that may not use its files. It is no check before the
// start, because a node with several log directories can start without one of them.
func explainVolumeAccess(s *config.Config, failure error) error {
	if errors.Is(failure, syscall.EROFS) {
		return fmt.Errorf("%w; mount a writable volume at each log directory", failure)
	}
	needed := neededFiles(s)
	for _, path := range slices.Sorted(maps.Keys(needed)) {
		err := syscall.Access(path, needed[path])
		uid, gid := OwnerOf(path)
		if !errors.Is(err, fs.ErrPermission) || uid == os.Geteuid() {
			continue
		}
		user := fmt.Sprint("user ", os.Geteuid())
		if os.Geteuid() == 0 {
			user = "root without the capabilities to use other users' files"
		}
		return fmt.Errorf("%w; the container runs as %s, and %s belongs to user %d: set the container's user "+
			"(--user %[4]d:%[5]d, or `user` in a Compose file), or change the owner of the files",
			failure, user, path, uid, gid)
	}
	return failure
}
