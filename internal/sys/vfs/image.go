package vfs

import "slices"

const (
	pageSize = 4096
	// leafPages is the number of pages per leaf. A leaf covers 1 MiB of the file.
	leafPages = 256
	// maxImage is the maximum file size (1 TiB). It limits the root that a single write at a large
	// offset can allocate to 8 MiB.
	maxImage = 1 << 40
)

// image holds a file's contents at one point in time, as a two-level tree of 4 KiB pages.
//
//	root [ leaf | leaf | nil | … ]      a leaf covers 1 MiB
//	         └─ [ page | nil | … ]      nil is a hole, and reads as zeros
//	                └─ up to 4096 bytes; missing bytes read as zeros
//
// Images share nodes copy-on-write. Each node records the owner token that created it. Only the
// image with that token may modify the node in place; any other image copies it first. A snapshot
// is therefore O(1): it only clears the owner of both images. An image is not safe for concurrent
// use.
type image struct {
	owner     *owner // nil if the image owns no nodes
	rootOwner *owner
	root      []*leaf
	size      int64
	pages     int64 // number of allocated pages in all leaves
}

// owner is a token that is compared by address, so its size must not be zero.
type owner struct{ _ byte }

type leaf struct {
	owner *owner
	pages []*page // at most leafPages
}

type page struct {
	owner *owner
	data  []byte // at most pageSize; grows with use, so that small files stay small
}

// snapshot returns a copy-on-write copy of the image.
func (m *image) snapshot() image {
	m.owner = nil
	return *m
}

// page returns page number i, or nil for a hole.
func (m *image) page(i int64) *page {
	l := i / leafPages
	if l >= int64(len(m.root)) || m.root[l] == nil {
		return nil
	}
	p := i % leafPages
	if pages := m.root[l].pages; p < int64(len(pages)) {
		return pages[p]
	}
	return nil
}

// endPage returns an exclusive upper bound on the numbers of allocated pages.
func (m *image) endPage() int64 { return int64(len(m.root)) * leafPages }

// ownRoot makes the root writable and grows it to at least n leaves.
func (m *image) ownRoot(n int) {
	if m.owner == nil {
		m.owner = new(owner)
	}
	if m.rootOwner != m.owner {
		m.root = append(make([]*leaf, 0, max(n, len(m.root))), m.root...)
		m.rootOwner = m.owner
	}
	for len(m.root) < n {
		m.root = append(m.root, nil)
	}
}

// ownPage returns a writable page number i, allocating it if it is a hole.
func (m *image) ownPage(i int64) *page {
	l := int(i / leafPages)
	p := int(i % leafPages)
	m.ownRoot(l + 1)
	lf := m.root[l]
	switch {
	case lf == nil:
		lf = &leaf{owner: m.owner}
	case lf.owner != m.owner:
		lf = &leaf{owner: m.owner, pages: slices.Clone(lf.pages)}
	}
	m.root[l] = lf
	for len(lf.pages) <= p {
		lf.pages = append(lf.pages, nil)
	}
	pg := lf.pages[p]
	switch {
	case pg == nil:
		pg = &page{owner: m.owner}
		m.pages++
	case pg.owner != m.owner:
		pg = &page{owner: m.owner, data: slices.Clone(pg.data)}
	}
	lf.pages[p] = pg
	return pg
}

// put writes b at off without updating the size. The write must not cross a page boundary.
func (m *image) put(b []byte, off int64) {
	pg := m.ownPage(off / pageSize)
	at := int(off % pageSize)
	end := at + len(b)
	if end > len(pg.data) {
		if end > cap(pg.data) {
			pg.data = slices.Grow(pg.data, min(pageSize, max(64, 2*end))-len(pg.data))
		}
		old := len(pg.data)
		pg.data = pg.data[:end]
		if at > old {
			clear(pg.data[old:at])
		}
	}
	copy(pg.data[at:], b)
}

// wipe zeroes [from, to) without filling a hole. The range must not cross a page boundary.
func (m *image) wipe(from, to int64) {
	if pg := m.page(from / pageSize); pg == nil || int64(len(pg.data)) <= from%pageSize {
		return
	}
	pg := m.ownPage(from / pageSize)
	at := int(from % pageSize)
	clear(pg.data[at:min(len(pg.data), at+int(to-from))])
}

// read reads into b at off and returns the number of bytes read, which is less than len(b) at the
// end of the file.
func (m *image) read(b []byte, off int64) int {
	if off >= m.size {
		return 0
	}
	b = b[:min(int64(len(b)), m.size-off)]
	for rest := b; len(rest) > 0; {
		at := int(off % pageSize)
		n := min(len(rest), pageSize-at)
		got := 0
		if pg := m.page(off / pageSize); pg != nil && at < len(pg.data) {
			got = copy(rest[:n], pg.data[at:])
		}
		clear(rest[got:n])
		rest = rest[n:]
		off = off + int64(n)
	}
	return len(b)
}

// resize sets the size and discards all data beyond it.
func (m *image) resize(size int64) {
	m.size = size
	keep := (size + pageSize - 1) / pageSize // number of pages to keep
	if at := size % pageSize; at != 0 {
		if pg := m.page(keep - 1); pg != nil && int64(len(pg.data)) > at {
			pg = m.ownPage(keep - 1)
			pg.data = pg.data[:at]
		}
	}
	leaves := int((keep + leafPages - 1) / leafPages)
	if len(m.root) > leaves {
		for _, lf := range m.root[leaves:] {
			m.pages -= lf.count(0)
		}
		m.ownRoot(0)
		clear(m.root[leaves:])
		m.root = m.root[:leaves]
	}
	rest := int(keep % leafPages)
	if rest == 0 || leaves == 0 || len(m.root) < leaves || m.root[leaves-1].count(rest) == 0 {
		return
	}
	lf := m.root[leaves-1]
	m.pages -= lf.count(rest)
	m.ownRoot(0)
	m.root[leaves-1] = &leaf{owner: m.owner, pages: slices.Clone(lf.pages[:rest])}
}

// count returns the number of allocated pages at index i and above.
func (lf *leaf) count(i int) int64 {
	var n int64
	if lf != nil && i < len(lf.pages) {
		for _, pg := range lf.pages[i:] {
			if pg != nil {
				n++
			}
		}
	}
	return n
}

// diff yields the numbers of the pages that the two images do not share.
func (m *image) diff(o *image, yield func(i int64)) {
	leaf := func(m *image, l int) *leaf {
		if l < len(m.root) {
			return m.root[l]
		}
		return nil
	}
	for l := range max(len(m.root), len(o.root)) {
		if leaf(m, l) == leaf(o, l) {
			continue
		}
		for i := int64(l) * leafPages; i < int64(l+1)*leafPages; i++ {
			if m.page(i) != o.page(i) {
				yield(i)
			}
		}
	}
}
