package vfs

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// Rule specifies which operations fail, and how.
type Rule struct {
	// Kind selects the kind of operation. OpAny matches all kinds.
	Kind OpKind
	// Path is a filepath.Match pattern for the operation's path. A pattern without a separator,
	// such as "*.log", is matched against the base name. An empty pattern matches every path. A
	// rename matches if its old or its new name does.
	Path string
	// Under restricts the rule to a directory and everything in it.
	Under string
	// Mutating restricts the rule to the operations that a read-only file system rejects: those from
	// OpCreate to OpChtimes, and opening a file for writing.
	Mutating bool
	// After is the number of matching operations that succeed before the first failure.
	After int
	// Times is the number of operations that fail after that. 0 means no limit.
	Times int
	// Delay is the time to sleep before the operation runs or fails. Use it in a testing/synctest
	// bubble to simulate a slow disk.
	Delay time.Duration
	// Hang makes the operation wait until the rule is removed, and only then run or fail.
	Hang bool
	// Err is the error to return, usually a syscall.Errno. If it is nil, only Delay, Hang and Short
	// apply.
	Err error
	// Short makes a read or write transfer only the first half of its bytes. If Err is nil, a write
	// then fails with io.ErrShortWrite and a read with io.EOF.
	Short bool
}

// Injected is an FS that injects faults according to rules. Operations that match no rule are
// passed to the underlying FS.
//
// A Sync that fails because of a rule does not reach the underlying file. On a Mem, the unsynced
// data is then lost permanently, as on Linux: reads still return it, but no later Sync makes it
// durable and no crash clone contains it. Each descriptor that was open on the file reports the
// failure once; descriptors opened later do not report it.
type Injected struct {
	fsys FS

	mu    sync.Mutex
	rules []*Handle // in the order added; the first match applies
}

// Handle refers to an active rule.
type Handle struct {
	in      *Injected
	rule    Rule
	removed chan struct{} // closed when the rule is deactivated

	// Guarded by in.mu.
	seen int // number of matching operations
	hits int // number of matching operations that were failed, delayed or shortened
}

// Inject wraps fsys in an FS that applies the given rules. It panics on a malformed pattern.
func Inject(fsys FS, rules ...Rule) *Injected {
	in := &Injected{fsys: fsys}
	for _, r := range rules {
		in.Add(r)
	}
	return in
}

// Add activates a rule, with lower priority than the existing rules.
func (in *Injected) Add(r Rule) *Handle {
	if _, err := filepath.Match(r.Path, ""); err != nil {
		panic("BUG: vfs: invalid path pattern in fault injection rule " + r.Path + ": " + err.Error())
	}
	h := &Handle{in: in, rule: r, removed: make(chan struct{})}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.rules = append(in.rules, h)
	return h
}

// Remove deactivates the rule. It is idempotent.
func (h *Handle) Remove() {
	h.in.mu.Lock()
	defer h.in.mu.Unlock()
	if i := slices.Index(h.in.rules, h); i >= 0 {
		h.in.rules = slices.Delete(h.in.rules, i, i+1)
		close(h.removed)
	}
}

// Clear removes all rules.
func (in *Injected) Clear() {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, h := range in.rules {
		close(h.removed)
	}
	in.rules = nil
}

// Hits returns the number of operations that the rule has been applied to.
func (h *Handle) Hits() int {
	h.in.mu.Lock()
	defer h.in.mu.Unlock()
	return h.hits
}

// matches reports whether the rule selects op.
func (r Rule) matches(op Op) bool {
	if r.Kind != OpAny && r.Kind != op.Kind {
		return false
	}
	if r.Mutating && op.Kind > OpChtimes && !op.forWriting {
		return false
	}
	if r.Under != "" && op.Path != r.Under && !strings.HasPrefix(op.Path, r.Under+string(filepath.Separator)) {
		return false
	}
	match := func(path string) bool {
		if !strings.ContainsRune(r.Path, filepath.Separator) {
			path = filepath.Base(path)
		}
		ok, _ := filepath.Match(r.Path, path) // Add has validated the pattern
		return ok
	}
	return r.Path == "" || match(op.Path) || op.To != "" && match(op.To)
}

// applyRule finds the rule that applies to op and waits as it specifies. ok reports whether op
// should proceed normally.
func (in *Injected) applyRule(op Op) (r Rule, ok bool) {
	h := in.find(op)
	if h == nil {
		return Rule{}, true
	}
	if h.rule.Delay > 0 {
		time.Sleep(h.rule.Delay)
	}
	if h.rule.Hang {
		<-h.removed
	}
	return h.rule, h.rule.Err == nil && !h.rule.Short
}

func (in *Injected) find(op Op) *Handle {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, h := range in.rules {
		if !h.rule.matches(op) {
			continue
		}
		h.seen++
		if h.seen <= h.rule.After || h.rule.Times > 0 && h.hits >= h.rule.Times {
			continue
		}
		h.hits++
		return h
	}
	return nil
}

// fail returns the error to inject into op, if any. It is for operations that Rule.Short does not
// affect.
func (in *Injected) fail(op Op) error {
	if r, _ := in.applyRule(op); r.Err != nil {
		return pathError(op.Kind.String(), op.Path, r.Err)
	}
	return nil
}

func (in *Injected) Open(name string) (File, error) { return in.OpenFile(name, os.O_RDONLY, 0) }

func (in *Injected) OpenFile(name string, flag int, perm fs.FileMode) (File, error) {
	kind := OpOpen
	if flag&os.O_CREATE != 0 {
		if _, err := in.fsys.Stat(name); err != nil {
			kind = OpCreate
		}
	}
	forWriting := flag&(os.O_WRONLY|os.O_RDWR) != 0
	if err := in.fail(Op{Kind: kind, Path: name, forWriting: forWriting}); err != nil {
		return nil, err
	}
	if kind == OpOpen && flag&os.O_TRUNC != 0 {
		if err := in.fail(Op{Kind: OpTruncate, Path: name}); err != nil {
			return nil, err
		}
	}
	f, err := in.fsys.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return &injectedFile{File: f, in: in}, nil
}

func (in *Injected) Mkdir(name string, perm fs.FileMode) error {
	if err := in.fail(Op{Kind: OpMkdir, Path: name}); err != nil {
		return err
	}
	return in.fsys.Mkdir(name, perm)
}

func (in *Injected) MkdirAll(name string, perm fs.FileMode) error {
	if err := in.fail(Op{Kind: OpMkdir, Path: name}); err != nil {
		return err
	}
	return in.fsys.MkdirAll(name, perm)
}

func (in *Injected) Remove(name string) error {
	if err := in.fail(Op{Kind: OpRemove, Path: name}); err != nil {
		return err
	}
	return in.fsys.Remove(name)
}

func (in *Injected) RemoveAll(name string) error {
	if err := in.fail(Op{Kind: OpRemove, Path: name}); err != nil {
		return err
	}
	return in.fsys.RemoveAll(name)
}

func (in *Injected) Rename(oldname, newname string) error {
	if r, _ := in.applyRule(Op{Kind: OpRename, Path: oldname, To: newname}); r.Err != nil {
		return &os.LinkError{Op: "rename", Old: oldname, New: newname, Err: r.Err}
	}
	return in.fsys.Rename(oldname, newname)
}

func (in *Injected) ReadDir(name string) ([]fs.DirEntry, error) {
	if err := in.fail(Op{Kind: OpReadDir, Path: name}); err != nil {
		return nil, err
	}
	return in.fsys.ReadDir(name)
}

func (in *Injected) Stat(name string) (fs.FileInfo, error) {
	if err := in.fail(Op{Kind: OpStat, Path: name}); err != nil {
		return nil, err
	}
	return in.fsys.Stat(name)
}

func (in *Injected) SyncDir(name string) error {
	if err := in.fail(Op{Kind: OpSyncDir, Path: name}); err != nil {
		return err
	}
	return in.fsys.SyncDir(name)
}

func (in *Injected) Lock(name string) (io.Closer, error) {
	if err := in.fail(Op{Kind: OpLock, Path: name}); err != nil {
		return nil, err
	}
	return in.fsys.Lock(name)
}

func (in *Injected) Space(name string) (total, usable int64, err error) {
	if err := in.fail(Op{Kind: OpSpace, Path: name}); err != nil {
		return 0, 0, err
	}
	return in.fsys.Space(name)
}

func (in *Injected) Reserved(name string) (int64, error) { return in.fsys.Reserved(name) }

func (in *Injected) Chmod(name string, perm fs.FileMode) error {
	if err := in.fail(Op{Kind: OpChmod, Path: name}); err != nil {
		return err
	}
	return in.fsys.Chmod(name, perm)
}

func (in *Injected) Chtimes(name string, mod time.Time) error {
	if err := in.fail(Op{Kind: OpChtimes, Path: name}); err != nil {
		return err
	}
	return in.fsys.Chtimes(name, mod)
}

// injectedFile is an open file of an Injected.
type injectedFile struct {
	File
	in *Injected
}

func (f *injectedFile) ReadAt(p []byte, off int64) (int, error) {
	op := Op{Kind: OpRead, Path: f.Name(), Off: off, Len: int64(len(p))}
	r, ok := f.in.applyRule(op)
	if ok {
		return f.File.ReadAt(p, off)
	}
	n := 0
	err := error(io.EOF)
	if r.Short {
		if n, err = f.File.ReadAt(p[:len(p)/2], off); err == nil {
			err = io.EOF
		}
	}
	if r.Err != nil {
		err = pathError("read", f.Name(), r.Err)
	}
	return n, err
}

func (f *injectedFile) WriteAt(p []byte, off int64) (int, error) {
	op := Op{Kind: OpWrite, Path: f.Name(), Off: off, Len: int64(len(p))}
	r, ok := f.in.applyRule(op)
	if ok {
		return f.File.WriteAt(p, off)
	}
	n := 0
	if r.Short {
		var err error
		if n, err = f.File.WriteAt(p[:len(p)/2], off); err != nil {
			return n, err
		}
	}
	return n, writeError(f.Name(), r)
}

func (f *injectedFile) WriteVec(bufs [][]byte, off int64) (int64, error) {
	op := Op{Kind: OpWrite, Path: f.Name(), Off: off}
	for _, b := range bufs {
		op.Len += int64(len(b))
	}
	r, ok := f.in.applyRule(op)
	if ok {
		return f.File.WriteVec(bufs, off)
	}
	var n int64
	if r.Short {
		var err error
		if n, err = f.File.WriteVec(prefix(bufs, op.Len/2), off); err != nil {
			return n, err
		}
	}
	return n, writeError(f.Name(), r)
}

func writeError(name string, r Rule) error {
	if r.Err == nil {
		return pathError("write", name, io.ErrShortWrite)
	}
	return pathError("write", name, r.Err)
}

// prefix returns the first n bytes of bufs.
func prefix(bufs [][]byte, n int64) [][]byte {
	var out [][]byte
	for _, b := range bufs {
		b = b[:min(int64(len(b)), n)]
		n -= int64(len(b))
		out = append(out, b)
	}
	return out
}

func (f *injectedFile) Truncate(size int64) error {
	if err := f.in.fail(Op{Kind: OpTruncate, Path: f.Name(), Len: size}); err != nil {
		return err
	}
	return f.File.Truncate(size)
}

func (f *injectedFile) Size() (int64, error) {
	if err := f.in.fail(Op{Kind: OpStat, Path: f.Name()}); err != nil {
		return 0, err
	}
	return f.File.Size()
}

func (f *injectedFile) Sync() error {
	if err := f.in.fail(Op{Kind: OpSync, Path: f.Name()}); err != nil {
		if l, ok := f.File.(interface{ loseUnsynced() }); ok {
			l.loseUnsynced()
		}
		return err
	}
	return f.File.Sync()
}

func (f *injectedFile) Allocate(off, n int64) error {
	if err := f.in.fail(Op{Kind: OpAllocate, Path: f.Name(), Off: off, Len: n}); err != nil {
		return err
	}
	return f.File.Allocate(off, n)
}

// Close closes the file even if a rule injects an error, as close(2) does on Linux.
func (f *injectedFile) Close() error {
	err := f.in.fail(Op{Kind: OpClose, Path: f.Name()})
	cerr := f.File.Close()
	if err == nil {
		err = cerr
	}
	return err
}

// OSFile returns nil, because reading from the descriptor directly would bypass the rules.
func (f *injectedFile) OSFile() *os.File { return nil }
