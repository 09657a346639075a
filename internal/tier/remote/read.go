package remote

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"ottla.dev/ottla/internal/broker/tiered"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/tier/segment"
)

// This file serves a fetch of an offset that is in the object store. The lookup goes from the partition's chain (its
// list of remote segments) through index objects to the segment's .meta object, and then to the chunk of about 4 MiB
// that has the offset. At the first item that is not cached, Read starts the download and returns a context on which
// the fetch can wait, so the other partitions of the fetch are not delayed.
//
// With 100 ms for each request, one chunk at a time would limit a consumer to 40 MiB/s. So a consumer that reads in
// sequence gets a growing number of chunks downloaded ahead of it.

// place is the result of looking up an offset: its segment and chunk, as far as the cached metadata leads.
type place struct {
	result // of the last lookup: the chunk, or the metadata that is not ready

	entry  chain.Entry // clamped to the chain
	meta   *segment.Meta
	blocks span
	// next is the first offset after the chunk, or after the entry whose metadata is not ready.
	next model.Offset
}

// offsetOf returns the first offset of a block, or the segment's end for the block after the last.
func offsetOf(m *segment.Meta, block int) model.Offset {
	if block == len(m.Blocks) {
		return m.End
	}
	return m.Blocks[block].Offset
}

// locateSegment looks up the metadata of the segment that has an offset of the chain. how has the options
// of its requests.
func (r *Reader) locateSegment(c *chain.Chain, offset model.Offset, how request) place {
	var at place
	at.entry, _ = c.Find(offset)
	for {
		at.next = at.entry.End
		at.result = r.get(r.metadataRequest(at.entry).with(how))
		if at.retry != nil {
			return at
		}
		if at.entry.Level == 0 {
			at.meta = at.content.meta
			return at
		}
		below, _ := chain.Find(at.listed, offset) // ReadIndex has checked that it covers the entry
		at.entry = below.Clamp(at.entry.Start, at.entry.End)
	}
}

// locate is like locateSegment, and also looks up the chunk that has the offset.
func (r *Reader) locate(c *chain.Chain, offset model.Offset, how request) place {
	at := r.locateSegment(c, offset, how)
	if at.retry != nil {
		return at
	}
	block := at.meta.BlockOf(offset)
	q := r.chunkRequest(at.entry, at.meta, block)
	// The length of the sequential run carries over into a new segment. Read-ahead may have noted it only on the
	// segment's metadata.
	if q.key.blocks.first == 0 {
		how.run = max(how.run, at.run)
	}
	at.blocks = q.key.blocks
	at.result = r.get(q.with(how))
	if at.blocks.end < len(at.meta.Blocks) {
		at.next = min(at.next, offsetOf(at.meta, at.blocks.end))
	}
	return at
}

// keepSplit reports whether a chunk is corrupt and therefore read block by block. It marks the failed item as used, so
// that the cache does not forget this.
func (r *Reader) keepSplit(k key) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	it := r.items[k]
	if it == nil || !it.split() {
		return false
	}
	it.used = time.Now()
	return true
}

// split reports whether the item is a chunk of several blocks that has failed its checks.
func (it *item) split() bool { return it.key.blocks.end-it.key.blocks.first > 1 && isCorrupt(it.err) }

// Read implements tiered.RemoteLogs. The batches come from one chunk.
func (r *Reader) Read(c *chain.Chain, q tiered.RemoteRead) tiered.RemoteSlice {
	if !q.MinOne && q.MaxBytes <= 0 {
		return tiered.RemoteSlice{Chunk: storage.NewChunk(nil, 0, 0, true)}
	}
	how := request{owner: q.Partition, cachedOnly: q.CachedOnly}
	for from := q.From; from < min(c.End, q.Limit); {
		at := r.locate(c, from, how)
		if at.retry != nil {
			// A sequential reader has caught up with the downloads, so start more of them while it waits.
			if at.run > 0 && at.err == nil {
				r.readAhead(c, &at, q.LocalStart, how)
			}
			return tiered.RemoteSlice{Retry: at.retry, Err: at.err}
		}
		got, found, err := r.readChunk(&at, from, &q)
		if err != nil {
			return r.discard(&at, err)
		}
		if found.atEnd {
			r.markReadToEnd(at.item)
		}
		// A reader that only samples a few records at the start of a chunk causes no read-ahead.
		if found.size > 0 && (at.run > 0 || found.pastMiddle) {
			r.readAhead(c, &at, q.LocalStart, how)
		}
		if found.size > 0 || !found.atEnd {
			return got
		}
		from = at.next // a topic that was once compacted has gaps
	}
	return tiered.RemoteSlice{ContinueAt: c.End}
}

// readChunk selects batches from a pinned chunk. The chunk is unpinned when the result's Chunk is closed, or at once if
// nothing is selected.
func (r *Reader) readChunk(at *place, from model.Offset, q *tiered.RemoteRead) (tiered.RemoteSlice, selection, error) {
	it := at.item
	src, err := r.disks.open(at.chunk, func() { r.unpin(it) })
	if err != nil {
		r.unpin(it)
		return tiered.RemoteSlice{}, selection{}, err
	}
	found, err := selectBatches(src, at, from, q)
	if err != nil || found.size == 0 {
		src.Release()
		return tiered.RemoteSlice{Chunk: storage.NewChunk(nil, 0, 0, found.more)}, found, err
	}
	got := tiered.RemoteSlice{Chunk: storage.NewChunk(src, found.position, found.size, found.more)}
	if q.Committed {
		got.Aborted = at.meta.AbortedIn(from, found.next)
	}
	got.Batches = summarize(found.batches, got.Aborted)
	return got, found, nil
}

// discard removes a chunk that cannot be read from the cache, so that it is downloaded again.
func (r *Reader) discard(at *place, err error) tiered.RemoteSlice {
	// A chunk in memory has passed its CRCs, so it was uploaded like this, and another download would not help.
	if at.chunk.dir == nil {
		return tiered.RemoteSlice{Retry: context.Background(), Err: classify(errors.Join(segment.ErrCorrupt, err))}
	}
	if !errors.Is(err, fs.ErrNotExist) { // a missing file was removed to free space
		r.reportDisk(at.chunk.dir, err)
	}
	r.removeIf(func(it *item) bool { return it == at.item })
	// A context that has already ended makes the fetch retry at once.
	now, cancel := context.WithCancel(context.Background())
	cancel()
	return tiered.RemoteSlice{Retry: now}
}

// aheadChunks returns how many chunks are read ahead of a reader that has read run chunks in sequence before its
// current chunk. The number grows quickly, because each step costs the latency of a request. The maximum is above the
// default of remote.log.reader.threads, since it includes the chunks that have already arrived.
func aheadChunks(run int) int64 {
	steps := [maxRun + 1]int64{2, 8, 12}
	return steps[run]
}

// maxRun is the length at which a run of chunks is no longer counted.
const maxRun = 2

// readAhead starts to download the chunks that follow the chunk at. It stops at localStart, where the local log takes
// over.
func (r *Reader) readAhead(c *chain.Chain, at *place, localStart model.Offset, how request) {
	how.ahead = true
	how.run = min(at.run+1, maxRun)
	end := min(c.End, localStart)
	// Use at most half of the cache. Downloads end in any order, so in a small cache a later chunk could take the space
	// of the chunk that is needed next.
	capacity := max(1, max(r.disk.limit, r.memory.limit)/2/chunkBytes)
	if at.retry != nil {
		capacity-- // for the chunk that the reader waits for
	}
	last := *at
	for range min(aheadChunks(at.run), capacity) {
		if last.next >= end {
			return
		}
		last = r.locate(c, last.next, how)
		if last.meta == nil && last.entry.Bytes > chunkBytes {
			return // the next chunks are in this entry, whose metadata has not arrived
		}
	}
	// Request the next segment's metadata early. Otherwise all downloads would pause there until it has arrived.
	if at.run == maxRun && last.entry.End < end {
		r.locateSegment(c, last.entry.End, how)
	}
}
