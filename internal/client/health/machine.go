package health

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/text/finding"
)

// Thresholds for the machine checks.
const (
	wantedFiles  = 65536 // each segment in use needs up to 5 file descriptors, and each client connection one
	slowFlush    = 10 * time.Millisecond
	maxClockSkew = time.Second
)

// Machine is the result of CheckMachine.
type Machine struct {
	Problems []finding.Finding
	Fsync    time.Duration // the median time to write and fsync 4 KB; 0 if it could not be measured
}

// CheckMachine checks whether the local machine is suitable for a node with its log directory
// in dir: free space, fsync latency, the open file limit and clock synchronization. It writes a
// temporary file in dir. A check that cannot run is reported as skipped; only a missing dir is an error.
func CheckMachine(dir string) (Machine, error) { return checkMachine(vfs.OS(), dir) }

func checkMachine(fs vfs.FS, dir string) (Machine, error) {
	otherDir := fmt.Sprintf("run %s with a log directory that this user may write to",
		finding.Ottla("doctor DIR"))
	where := "directory " + dir + " on this machine"
	total, usable, spaceErr := fs.Space(dir)
	if errors.Is(spaceErr, os.ErrNotExist) {
		return Machine{}, spaceErr
	}
	flush, flushErr := timeFlush(fs, dir)
	found := slices.Concat(
		admin.Check{Subject: "the free space of " + where, Remedy: otherDir}.Skipped(spaceErr),
		admin.Check{Subject: "the fsync latency of " + where, Remedy: otherDir}.Skipped(flushErr),
		checkFsync(dir, flush),
	)
	// A read-only image, such as the root of a container, may have no free space, and is no log directory.
	if !errors.Is(flushErr, syscall.EROFS) {
		found = append(found, checkSpace(where, total, usable)...)
	}
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		found = append(found, admin.Check{Subject: "the open file limit", Remedy: "see `ulimit -n`"}.Skipped(err)...)
	} else {
		found = append(found, checkFileLimit(limit.Max)...)
	}
	if !clockSynchronized() {
		found = append(found, finding.Finding{
			Level: finding.Warn,
			What:  "this machine's clock is not synchronized: retention, timestamps and token expiry depend on it",
			Fix:   "run chrony or systemd-timesyncd",
		})
	}
	return Machine{found, flush}, nil
}

// timeFlush returns the median time to write and fsync 4 KB in dir.
func timeFlush(fs vfs.FS, dir string) (time.Duration, error) {
	name := filepath.Join(dir, fmt.Sprintf(".ottla-doctor-%d", os.Getpid()))
	f, err := fs.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return 0, err
	}
	defer func() { _ = fs.Remove(name) }()
	defer f.Close()
	var took []time.Duration
	page := make([]byte, 4096)
	for i := range 21 {
		start := time.Now()
		if _, err := f.WriteAt(page, int64(i*len(page))); err != nil {
			return 0, err
		}
		if err := f.Sync(); err != nil {
			return 0, err
		}
		took = append(took, time.Since(start))
	}
	slices.Sort(took)
	return took[len(took)/2], nil
}

func checkFsync(dir string, took time.Duration) []finding.Finding {
	if took < slowFlush {
		return nil
	}
	return []finding.Finding{{
		Level: finding.Warn,
		What: fmt.Sprintf("slow fsync: it takes %v in %s, and every acknowledgement waits for one",
			took.Round(time.Millisecond), dir),
		Fix: "use a disk with a power-protected cache (under 1 ms), " +
			"or set log.flush.interval.messages=9223372036854775807 to rely on replication instead, as Apache Kafka does",
	}}
}

func checkFileLimit(limit uint64) []finding.Finding {
	if limit >= wantedFiles {
		return nil
	}
	return []finding.Finding{{
		Level: finding.Warn,
		What: fmt.Sprintf(
			"the open file limit on this machine is %d, too low for a node with many partitions or clients", limit),
		Fix: fmt.Sprintf("set LimitNOFILE=%d in the systemd unit, or raise ulimit -n", wantedFiles),
	}}
}

// checkClockSkew reports a clock skew of maxClockSkew or more. ahead is the active controller's
// time minus the local time.
func checkClockSkew(ahead time.Duration) []finding.Finding {
	if ahead.Abs() < maxClockSkew {
		return nil
	}
	which := "ahead of"
	if ahead < 0 {
		which = "behind"
	}
	return []finding.Finding{{
		Level: finding.Warn,
		What: fmt.Sprintf(
			"clock skew: the active controller's clock is %v %s this machine's, which affects timestamps and retention",
			ahead.Abs().Round(100*time.Millisecond), which),
		Fix: "synchronize both clocks",
	}}
}
