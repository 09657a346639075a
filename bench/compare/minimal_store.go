package main

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/vfs"
)

const (
	// The size of the minimal server's journal, and how much of a half it uses before it syncs the
	// files. They are Ottla's defaults.
	minimalJournal = 512 << 20
	usedPerFile    = 256 << 10
	leastUsed      = 64 << 20

	block = vfs.DirectBlock

	// frameBuffer is the capacity for one write of the journal. It exceeds what the workloads have in flight.
	frameBuffer = 16 << 20

	// maxCheckpointStep is the longest pause between the syncs of two files, as in Ottla.
	maxCheckpointStep = 10 * time.Millisecond
)

// minimalStore makes appends durable: with a sync of the partition's file, or with a shared journal
// whose halves are reused after the files have been synced in the background.
type minimalStore struct {
	fs      vfs.FS
	dir     string
	through bool // the journal supports vfs.WriteThrough

	mu      sync.Mutex
	files   map[int32]*minimalFile
	journal vfs.File // nil if each file is synced
	pending []byte   // data for the next write of the journal
	next    *commit  // the commit of pending; nil if there is none
	wake    chan struct{}
}

type minimalFile struct {
	f               vfs.File
	size, allocated int64
}

// commit is the result of a sync.
type commit struct {
	done chan struct{}
	err  error
}

func (c *commit) finished() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

func newMinimalStore(dir string, journal bool) (s *minimalStore, err error) {
	s = &minimalStore{fs: vfs.OS(), dir: dir, files: map[int32]*minimalFile{}, wake: make(chan struct{}, 1)}
	if !journal {
		return s, nil
	}
	if s.journal, err = s.create("journal"); err != nil {
		return nil, err
	}
	// Like Ottla's journal, this one bypasses the page cache and syncs within the write where it can.
	zeros := vfs.Aligned(block)
	_, err = s.journal.WriteAt(zeros, 0)
	if err == nil && vfs.BypassCache(s.journal) {
		s.through = vfs.CanWriteThrough(s.journal)
		zeros = vfs.Aligned(frameBuffer)
	}
	for at := int64(0); at < minimalJournal && err == nil; at += int64(len(zeros)) {
		_, err = s.journal.WriteAt(zeros, at)
	}
	s.pending = vfs.Aligned(frameBuffer)[:0]
	go s.flush()
	return s, errors.Join(err, s.journal.Sync())
}

func (s *minimalStore) create(name string) (vfs.File, error) {
	return s.fs.OpenFile(filepath.Join(s.dir, name), os.O_RDWR|os.O_CREATE, 0o644)
}

// append writes data to a partition's file and, with startSync, makes it durable. Only one connection at a
// time writes to a partition.
func (s *minimalStore) append(partition int32, data []byte) (c *commit, err error) {
	s.mu.Lock()
	f := s.files[partition]
	if f == nil {
		f = new(minimalFile)
		if f.f, err = s.create(strconv.Itoa(int(partition))); err == nil {
			s.files[partition] = f
		}
	}
	s.mu.Unlock()
	if end := f.size + int64(len(data)); err == nil && end > f.allocated && s.journal == nil {
		f.allocated = end + min(max(end, 64<<10), 8<<20)
		err = f.f.Allocate(f.size, f.allocated-f.size)
	}
	if err == nil {
		_, err = f.f.WriteAt(data, f.size)
	}
	if err != nil {
		return nil, err
	}
	f.size += int64(len(data))
	if s.journal == nil {
		c := &commit{done: make(chan struct{})}
		go func() {
			c.err = f.f.Sync()
			close(c.done)
		}()
		return c, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending = append(s.pending, data...)
	if s.next == nil {
		s.next = &commit{done: make(chan struct{})}
	}
	return s.next, nil
}

// startSync starts the journal's sync, which the appends since the last call share.
func (s *minimalStore) startSync() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// flush writes and syncs the journal for as long as the process runs.
func (s *minimalStore) flush() {
	const half = minimalJournal / 2
	data := vfs.Aligned(frameBuffer)
	switched := time.Now()
	hurry := make(chan struct{})
	var start, used int64
	var checkpoint errgroup.Group
	for range s.wake {
		s.mu.Lock()
		c := s.next
		limit := min(max(int64(len(s.files))*usedPerFile, leastUsed), half)
		data, s.pending = s.pending, data[:0]
		s.next = nil
		s.mu.Unlock()
		if c == nil {
			continue
		}
		data = append(data, make([]byte, -len(data)&(block-1))...)
		if used+int64(len(data)) > limit {
			close(hurry)
			c.err = checkpoint.Wait()
			start = half - start
			used = 0
			span := time.Since(switched) / 2
			switched = time.Now()
			hurry = make(chan struct{})
			checkpoint.Go(func() error { return s.syncFiles(span, hurry) })
		}
		c.err = errors.Join(c.err, s.writeJournal(data, start+used))
		used += int64(len(data))
		close(c.done)
	}
}

func (s *minimalStore) writeJournal(data []byte, at int64) error {
	if s.through {
		if done, err := vfs.WriteThrough(s.journal, data, at); done || err != nil {
			return err
		}
	}
	_, err := s.journal.WriteAt(data, at)
	return errors.Join(err, s.journal.Sync())
}

// syncFiles spreads the syncs of all files over span, until hurry is closed.
func (s *minimalStore) syncFiles(span time.Duration, hurry <-chan struct{}) error {
	var all errgroup.Group
	all.SetLimit(4)
	var files []vfs.File
	s.mu.Lock()
	for _, f := range s.files {
		files = append(files, f.f)
	}
	s.mu.Unlock()
	began := time.Now()
	step := min(span/time.Duration(len(files)), maxCheckpointStep)
	for i, f := range files {
		retry.SleepUnless(hurry, time.Until(began.Add(time.Duration(i)*step)))
		all.Go(f.Sync)
	}
	return all.Wait()
}
