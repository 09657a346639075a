package storage_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/check"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

func init() { //nolint:gochecknoinits // the tests of package storage cannot import package check, which imports storage
	storage.CheckPredictsRecovery = checkPredictsRecovery
	storage.RepairOffline = func(fsys vfs.FS, root string) error {
		k, err := check.New(check.Options{FS: fsys, Path: root})
		if err != nil {
			return err
		}
		r, err := k.Run(context.Background())
		if err == nil {
			err = k.Repair(context.Background(), r, false)
		}
		return errors.Join(err, k.Close())
	}
	storage.ChecksHealthy = func(fsys vfs.FS, root string) error {
		r, err := checked(fsys, root, storage.LogConfig{})
		if err == nil && r.Severity() > check.Note {
			err = errors.New(checkReport(r))
		}
		return err
	}
}

// checked runs the offline check on a log directory that is not in use.
func checked(fsys vfs.FS, path string, cfg storage.LogConfig) (*check.LogDir, error) {
	k, err := check.New(check.Options{
		FS:     fsys,
		Path:   path,
		Config: func(model.TopicPartition) storage.LogConfig { return cfg },
	})
	if err != nil {
		return nil, err
	}
	r, err := k.Run(context.Background())
	return r, errors.Join(err, k.Close())
}

// checkReport formats a check's result as text, one line per finding.
func checkReport(r *check.LogDir) string {
	var b strings.Builder
	finding := func(f check.Finding) {
		fmt.Fprintf(&b, "%v %s: %s\n", f.Severity, strings.TrimPrefix(f.File, r.Path+"/"), f.CorruptionError.Error())
	}
	for _, f := range r.Findings {
		finding(f)
	}
	for _, c := range r.Logs {
		for _, f := range c.Findings {
			finding(f)
		}
		for _, x := range c.Changes {
			fmt.Fprintf(&b, "start %v %s: %s\n", x.Severity, strings.TrimPrefix(x.File, r.Path+"/"), x.What)
		}
		if c.Fails != nil {
			fmt.Fprintf(&b, "fails %v\n", c.Fails)
		}
	}
	return b.String()
}

// filesIn returns the contents of a directory's files by name.
func filesIn(fsys vfs.FS, dir string) (map[string]string, error) {
	list, err := fsys.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	all := make(map[string]string)
	for _, e := range list {
		if e.IsDir() {
			continue
		}
		text, rerr := vfs.ReadFile(fsys, filepath.Join(dir, e.Name()), 1<<30)
		if errors.Is(rerr, fs.ErrNotExist) { // a .deleted file was unlinked after it was listed
			continue
		}
		err = errors.Join(err, rerr)
		all[e.Name()] = string(text)
	}
	return all, err
}

// checkPredictsRecovery compares the offline check of a crashed disk with the result of the
// subsequent recovery. They must agree on the end offset and the changed files, and the check must
// report nothing for an unchanged log. Every finding on such a disk must be recoverable.
// id is the topic ID that a node would take from the metadata if the directory has lost its own.
func checkPredictsRecovery(mem *vfs.Mem, root string, id model.UUID, cfg storage.LogConfig) error {
	disk := mem.CrashClone(nil) // everything that survived the crash is durable
	dir := filepath.Join(root, storage.SamplePartition.String())
	before, err := filesIn(disk, dir)
	if err != nil || before == nil {
		return err
	}
	r, err := checked(disk, root, cfg)
	if err != nil {
		return fmt.Errorf("the check fails: %w", err)
	}
	i := slices.IndexFunc(r.Logs, func(c *check.Log) bool { return c.Dir == dir })
	if i < 0 {
		return fmt.Errorf("the check does not see the log")
	}
	c := r.Logs[i]
	if same, err := filesIn(disk, dir); err != nil || !maps.Equal(same, before) {
		return fmt.Errorf("the check changed the log, %v", err)
	}
	if c.Loss != nil { // the crash tore an unsynced batch but kept a later one; dropTorn verifies that this is the cause
		return nil
	}
	if err := repairMatchesRecovery(disk.CrashClone(nil), root, id, cfg); err != nil {
		return fmt.Errorf("%w; the check says\n%s", err, checkReport(r))
	}
	fc := storage.ConfigFor(disk)
	fc.Path = root
	f, err := storage.OpenLogDir(fc)
	if err != nil {
		return fmt.Errorf("%w; the check says\n%s", err, checkReport(r))
	}
	defer f.Close(-1)
	d, _ := f.Partition(storage.SamplePartition)
	l, err := f.Open(storage.SamplePartition, cmp.Or(d.TopicID, id), storage.LogOptions{Config: cfg})
	if err != nil {
		return fmt.Errorf("opening: %w; the check says\n%s", err, checkReport(r))
	}
	if err := l.Sync(context.Background()); err != nil {
		return err
	}
	if c.Fails != nil || l.StartOffset() != c.Start || l.EndOffset() != c.End {
		return fmt.Errorf("the log has [%d, %d), the check says [%d, %d):\n%s",
			l.StartOffset(), l.EndOffset(), c.Start, c.End, checkReport(r))
	}
	after, err := filesIn(disk, dir)
	if err != nil {
		return err
	}
	did := make(map[string]bool)
	said := make(map[string]bool)
	out := func(name string) bool { return strings.HasSuffix(name, format.DeletedSuffix) } // such files are unlinked in the background
	for name := range before {
		if out(name) {
			continue
		}
		if now, ok := after[name]; !ok || now != before[name] {
			did[name] = true
		}
	}
	for name := range after {
		if _, ok := before[name]; !ok && !out(name) {
			did[name] = true
		}
	}
	for _, x := range c.Changes {
		if !out(x.File) {
			said[filepath.Base(x.File)] = true
		}
	}
	delete(did, format.TopicIDName)
	if !maps.Equal(did, said) {
		return fmt.Errorf("the start changed %v, the check says\n%s", slices.Sorted(maps.Keys(did)), checkReport(r))
	}
	for _, x := range c.Findings {
		if x.Severity == check.Corrupt ||
			x.Severity == check.Recoverable && len(did) == 0 && filepath.Base(x.File) != format.TopicIDName &&
				format.KindOf(x.File) != format.OffsetFile {
			return fmt.Errorf("the check says of a log that the start makes whole\n%s", checkReport(r))
		}
	}
	return nil
}

// repairMatchesRecovery checks that an offline repair leaves the same log as recovery does, and
// that a check after the repair finds nothing.
func repairMatchesRecovery(disk *vfs.Mem, root string, id model.UUID, cfg storage.LogConfig) error {
	other := disk.CrashClone(nil)
	k, err := check.New(check.Options{
		FS:     disk,
		Path:   root,
		Config: func(model.TopicPartition) storage.LogConfig { return cfg },
	})
	if err != nil {
		return err
	}
	r, err := k.Run(context.Background())
	if err == nil {
		err = k.Repair(context.Background(), r, false)
	}
	again := r
	if err == nil {
		again, err = k.Run(context.Background())
	}
	if err := errors.Join(err, k.Close()); err != nil {
		return fmt.Errorf("a repair: %w", err)
	}
	for _, c := range again.Logs { // only a running node knows the topic ID
		c.Findings = slices.DeleteFunc(c.Findings, func(f check.Finding) bool {
			return format.KindOf(f.File) == format.TopicIDFile && f.Severity == check.Recoverable
		})
	}
	if again.Severity() > check.Note {
		return fmt.Errorf("after a repair the check says\n%s", checkReport(again))
	}
	repaired, err := opened(disk, root, id, cfg)
	if err != nil {
		return fmt.Errorf("after a repair: %w", err)
	}
	recovered, err := opened(other, root, id, cfg)
	if err != nil {
		return err
	}
	if repaired != recovered {
		return fmt.Errorf("a repair leaves\n%s, a start leaves\n%s", repaired, recovered)
	}
	return nil
}

// opened opens the log and returns its observable state as text.
func opened(disk *vfs.Mem, root string, id model.UUID, cfg storage.LogConfig) (string, error) {
	fc := storage.ConfigFor(disk)
	fc.Path = root
	f, err := storage.OpenLogDir(fc)
	if err != nil {
		return "", err
	}
	defer f.Close(-1)
	d, _ := f.Partition(storage.SamplePartition)
	l, err := f.Open(storage.SamplePartition, cmp.Or(d.TopicID, id), storage.LogOptions{Config: cfg})
	if err != nil {
		return "", err
	}
	all, err := storage.ReadGaps(l, l.StartOffset(), l.EndOffset())
	if err != nil {
		return "", err
	}
	aborted, err := l.Aborted(l.StartOffset(), l.EndOffset())
	for i, txn := range aborted {
		// If a transaction's first batches were deleted, a rebuilt index lists the first remaining
		// one. A consumer skips the same records either way.
		first := slices.IndexFunc(all, func(b batch.Batch) bool {
			return b.Producer().ID == txn.Producer && b.LastOffset() >= txn.First
		})
		if first >= 0 {
			aborted[i].First = all[first].BaseOffset()
		}
	}
	known := l.EpochStarts(math.MaxInt) // the next start forgets an epoch that has no records
	return fmt.Sprintf("[%d, %d) epochs %v producers %+v aborted %v batches %x",
		l.StartOffset(), l.EndOffset(), known, l.Producers(), aborted, all), err
}
