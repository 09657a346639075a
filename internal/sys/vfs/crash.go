package vfs

import (
	"maps"
	"math/rand/v2"
)

// sector is the size in bytes of the unit that a disk writes atomically.
const sector = 512

// CrashClone simulates a power failure and returns one possible resulting state as a new file
// system, with no unsynced data, open files or locks. m is not modified. The two file systems share
// data copy-on-write, so a clone costs about one map entry per file, regardless of file size.
//
// File data: each sector contains its contents as of the last Sync or as of any later write. The
// file size is any size that the file has had since the last Sync, chosen independently of the
// data. Where the size was persisted but the data was not, the file reads as zeros. A write may
// therefore be kept, lost or torn, and a later write may survive while an earlier one is lost.
//
// Directory entries: a crash keeps a prefix (possibly empty or complete) of each directory's
// changes since its last SyncDir. Each change is atomic, including a rename that replaces an
// existing name or moves an entry between directories.
//
// The result is deterministic for a given r and history of operations. If r is nil, only synced
// state survives.
func (m *Mem) CrashClone(r *rand.Rand) *Mem { return m.clone(&crash{r: r}) }

// KillClone is like CrashClone for a killed process: every change survives. In the result, all changes are synced.
func (m *Mem) KillClone() *Mem { return m.clone(&crash{keepsAll: true}) }

func (m *Mem) clone(c *crash) *Mem {
	m.mu.Lock()
	defer m.mu.Unlock()
	c.kept = map[*dirNode]int{}
	c.out = NewMem()
	c.out.total.Store(m.total.Load())
	c.visit(m.root)
	c.reconcileRenames()
	c.out.root = c.dir(m.root)
	return c.out
}

// crash holds the state of one CrashClone call.
type crash struct {
	r        *rand.Rand // if nil, only synced state survives
	keepsAll bool       // the process was killed, and the machine keeps running
	// kept is the number of changes in each directory's log that survive.
	kept map[*dirNode]int
	dirs []*dirNode // the keys of kept, in visit order
	out  *Mem
}

// visit chooses how many changes survive in d and in each of its subdirectories, including removed
// subdirectories that the crash may restore.
func (c *crash) visit(d *dirNode) {
	if _, done := c.kept[d]; done {
		return
	}
	c.kept[d] = 0
	c.dirs = append(c.dirs, d)
	if c.keepsAll {
		c.kept[d] = len(d.log)
	} else if c.r != nil && len(d.log) > 0 {
		switch c.r.IntN(3) {
		case 0: // no change survives
		case 1:
			c.kept[d] = len(d.log)
		case 2:
			c.kept[d] = c.r.IntN(len(d.log) + 1)
		}
	}
	for _, name := range d.names() {
		if sub, ok := d.entries[name].(*dirNode); ok {
			c.visit(sub)
		}
	}
	for _, change := range d.log {
		for _, b := range change.undo {
			if sub, ok := b.to.(*dirNode); ok {
				c.visit(sub)
			}
		}
	}
}

// reconcileRenames ensures that a cross-directory rename that survives in one directory also
// survives in the other. It terminates because it only increases the counts in kept.
func (c *crash) reconcileRenames() {
	for again := true; again; {
		again = false
		for _, d := range c.dirs {
			for _, change := range d.log[:c.kept[d]] {
				if change.peer == nil {
					continue
				}
				if n := change.peer.upTo(change.seq); c.kept[change.peer] < n {
					c.kept[change.peer] = n
					again = true
				}
			}
		}
	}
}

// upTo returns the number of changes in the log with a sequence number of at most seq.
func (d *dirNode) upTo(seq int64) int {
	n := 0
	for n < len(d.log) && d.log[n].seq <= seq {
		n++
	}
	return n
}

// dir returns a copy of a directory in its post-crash state.
func (c *crash) dir(d *dirNode) *dirNode {
	names := d
	if kept := c.kept[d]; kept < len(d.log) {
		names = &dirNode{entries: make(map[string]entry, len(d.entries))}
		maps.Copy(names.entries, d.entries)
		for i := len(d.log) - 1; i >= kept; i-- {
			undo := d.log[i].undo
			for j := len(undo) - 1; j >= 0; j-- {
				bind{names, undo[j].name, undo[j].to}.set()
			}
		}
	}
	out := &dirNode{entries: make(map[string]entry, len(names.entries)), mode: d.mode, mod: d.mod}
	for _, name := range names.names() {
		switch n := names.entries[name].(type) {
		case *dirNode:
			out.entries[name] = c.dir(n)
		case *fileNode:
			out.entries[name] = c.file(n)
		}
	}
	return out
}

// file returns a copy of a file in its post-crash state.
func (c *crash) file(n *fileNode) *fileNode {
	out := &fileNode{disk: n.survivor(c.r), mode: n.mode, mod: n.mod, links: 1}
	if c.keepsAll {
		out.disk = n.cur.snapshot()
	}
	out.cur = out.disk.snapshot()
	c.out.used.Add(out.usage())
	return out
}

// A crashPoint returns the level up to which a sector's writes survive a crash. Level 0 is the last
// Sync, and levels 1 and above are the later writes (see fileNode.levels).
type crashPoint func(sector int64) int

// allWrites is the crashPoint at which every write survives.
func allWrites(int64) int { return int(^uint(0) >> 1) }

// levels returns the number of unsynced versions in which a crash can leave a sector: one for the
// merged older writes (mid), if any, and one for each logged change.
func (n *fileNode) levels() int {
	if n.mid != nil {
		return len(n.log) + 1
	}
	return len(n.log)
}

// survivor returns the file's contents after a simulated crash.
func (n *fileNode) survivor(r *rand.Rand) image {
	levels := n.levels()
	if levels == 0 || r == nil {
		return n.disk.snapshot()
	}
	level := r.IntN(levels + 1)
	seed := r.Uint64()
	all := false
	var m crashPoint
	switch r.IntN(6) {
	case 0:
		level = 0
		m = func(int64) int { return 0 }
	case 1:
		level = levels
		all = true
		m = allWrites
	case 2: // crash between two writes
		m = func(int64) int { return level }
	case 3: // crash in the middle of a write
		m = func(s int64) int { return level - int(mix(seed, s)&1) }
	case 4: // the kernel wrote pages back in arbitrary order
		m = func(s int64) int { return int(mix(seed, s*sector/pageSize) % uint64(levels+1)) }
	case 5: // the disk persisted sectors in arbitrary order
		m = func(s int64) int { return int(mix(seed, s) % uint64(levels+1)) }
	}
	size := n.sizeAt(level)
	if r.IntN(2) == 0 { // the size was persisted independently of the data
		size = n.sizeAt(r.IntN(levels + 1))
	}
	if n.mid != nil && r.IntN(8) == 0 {
		size = n.low
	}
	if all && size == n.cur.size && !n.lost { // all writes survive, so the result is the current contents (INV-VFS-2)
		return n.cur.snapshot()
	}
	return n.torn(m, size)
}

// sizeAt returns the file size after the given number of unsynced versions (see levels).
func (n *fileNode) sizeAt(level int) int64 {
	if level > 0 && n.mid != nil {
		if level == 1 {
			return n.mid.size
		}
		level--
	}
	if level == 0 {
		return n.disk.size
	}
	return n.log[level-1].size
}

// torn builds the file's contents after a crash, with each sector in the version that m selects for
// it.
func (n *fileNode) torn(m crashPoint, size int64) image {
	out := n.disk.snapshot()
	level := 0
	if n.mid != nil {
		level = 1
		out.overlay(n.mid, m, level)
	}
	for _, c := range n.log {
		level++
		if c.data == nil {
			if c.shrunk {
				out.truncate(c.size, m, level)
			}
			continue
		}
		for off, b := c.off, c.data; len(b) > 0; {
			k := min(len(b), int(sector-off%sector))
			if m(off/sector) >= level {
				out.put(b[:k], off)
			}
			off = off + int64(k)
			b = b[k:]
		}
	}
	out.resize(size)
	return out
}

// overlay copies the sectors that differ between o and m from o, if the crash preserves their
// writes up to the given version.
func (m *image) overlay(o *image, at crashPoint, level int) {
	var buf [sector]byte
	full := *o
	full.size = maxImage // also read past o's size; put ignores the size
	m.diff(o, func(i int64) {
		for off := i * pageSize; off < (i+1)*pageSize; off += sector {
			if at(off/sector) >= level {
				full.read(buf[:], off)
				if o.page(i) == nil {
					m.wipe(off, off+sector)
				} else {
					m.put(buf[:], off)
				}
			}
		}
	})
}

// truncate zeroes the bytes at and after size, in the sectors for which the crash preserves the
// writes up to the given version.
func (m *image) truncate(size int64, at crashPoint, level int) {
	for off := size; off < m.endPage()*pageSize; {
		if m.page(off/pageSize) == nil {
			off = (off/pageSize + 1) * pageSize
			continue
		}
		next := (off/sector + 1) * sector
		if at(off/sector) >= level {
			m.wipe(off, next)
		}
		off = next
	}
}

// mix hashes a seed and a number with the SplitMix64 finalizer.
func mix(seed uint64, n int64) uint64 {
	x := seed + uint64(n)*0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
