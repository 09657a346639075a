package quorum

import (
	"path/filepath"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A voter stores entry 10 and stops before it has learned, or durably recorded, that the entry is committed. If another
// voter's disk then goes back, a leader without entry 10 can be elected, and replaces what looks like an uncommitted
// entry. The voter cannot tell that from an ordinary change of leaders. It therefore obeys, but keeps the records of
// the replaced entries for a week, if it had these entries at its start.

const (
	// tailPrefix starts the name of such a file in the quarantine directory. The time and ".log" follow.
	tailPrefix = "truncated-"
	tailTime   = "20060102T150405.000Z"
	keepTail   = 7 * 24 * time.Hour
)

// setTailAside saves the records of the entries after keep, before the writer removes these entries. A failure is only
// logged: the entries are nearly always worthless, and the quorum may need this voter.
func (w *writer) setTailAside(keep uint64) {
	var records []byte
	for index := keep + 1; index <= w.inherited; index++ {
		if e := w.rlog.entry(index); e != nil {
			data, _, _ := readEntry(e) // Open has checked the entry
			records = append(records, data...)
		}
	}
	w.inherited = min(w.inherited, keep)
	if len(records) == 0 {
		return
	}
	expireTails(w.fs, w.dir, w.now())
	name := filepath.Join(w.dir, quarantineDirName, tailPrefix+w.now().UTC().Format(tailTime)+".log")
	if err := writeTail(w.fs, name, records); err != nil {
		w.log.Error("cannot keep the truncated end of the Raft log", "file", name, "error", err)
		return
	}
	event := metadataEvent(destructive.TailSetAside, "a leader has replaced them; the quarantine keeps them for a week")
	end, _ := endOf(records)
	event.Range = &destructive.Range{From: batch.Batch(records).BaseOffset(), To: end}
	event.Bytes = int64(len(records))
	w.events.Record(event)
}

func writeTail(fsys vfs.FS, name string, records []byte) error {
	dir := filepath.Dir(name)
	if err := fsys.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := fsys.SyncDir(filepath.Dir(dir)); err != nil {
		return err
	}
	return vfs.WriteFileSync(fsys, name, records, 0o600)
}

// expireTails deletes the saved tails in __cluster_metadata-0 that are older than keepTail. After a failure, the next
// call tries again.
func expireTails(fsys vfs.FS, dir string, now time.Time) {
	dir = join(dir, quarantineDirName)
	list, _ := fsys.ReadDir(dir)
	for _, e := range list {
		text, isTail := strings.CutPrefix(e.Name(), tailPrefix)
		at, err := time.Parse(tailTime, strings.TrimSuffix(text, ".log"))
		if isTail && err == nil && now.Sub(at) > keepTail {
			_ = fsys.Remove(join(dir, e.Name()))
		}
	}
}
