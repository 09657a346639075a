package storage

import (
	"context"
	"slices"
	"sync"

	"ottla.dev/ottla/internal/storage/format"
)

// A topic with 1,000 partitions is created without a sync, so that it is ready at once. Its first record in each
// partition must then wait for two new files and five syncs (invariants D1 and J2), and a producer that writes to all
// partitions waits for thousands of them. This file presyncs new logs: it does that work in the background, before the
// first record arrives. A presynced log's first write can use the write-ahead journal like any later write.
//
// Presyncing is only an optimization. A log that receives a record first does the same work in that record's sync job.

// presyncFrom is the number of new logs from which they are presynced. The first writes to fewer logs run in parallel
// in the sync pool, and take only a few milliseconds.
const presyncFrom = 2 * defaultSyncs

// firstEpoch is the leader epoch checkpoint of a new partition after its first record. Only this checkpoint is written
// ahead of its records. A later epoch could be contradicted by a follower's batches of an earlier epoch.
func firstEpoch() epochs { return epochs{format.EpochStart{Epoch: 0, Start: 0}} }

// presyncer holds the new logs of a log directory that wait to be presynced. It has a goroutine only while it works.
type presyncer struct {
	mu      sync.Mutex
	logs    []*Log
	running bool
}

// add notes a log that has just been created.
func (p *presyncer) add(l *Log) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.logs = append(p.logs, l)
	if !p.running && len(p.logs) >= presyncFrom {
		p.running = true
		l.disk.scheduler.start(p.run)
	}
}

func (p *presyncer) run() {
	for logs := p.take(); len(logs) > 0; logs = p.take() {
		// Like a checkpoint, presyncing leaves most of the disk to the syncs for which producers are waiting.
		each(checkpointSyncs, len(logs), func(i int) { logs[i].presync() })
	}
}

// take removes and returns the waiting logs. If there are none, the caller must stop.
func (p *presyncer) take() []*Log {
	p.mu.Lock()
	defer p.mu.Unlock()
	logs := p.logs
	p.logs = nil
	p.running = len(logs) > 0
	return logs
}

// presync makes an empty log's directory, guard and first leader epoch durable.
func (l *Log) presync() {
	var ticket uint64
	_ = l.doHere(func() error { // fails only if the log has been replaced
		// On a nearly full disk, the remaining space belongs to the logs that have records to write.
		if l.usable() != nil || l.EndOffset() > 0 || l.term > 0 || l.cfg.FlushMessages != 1 || l.hasGuard() ||
			!l.disk.journal.mayGrow(format.JournalBlock) {
			return nil
		}
		l.createGuard(l.disk.journal.random())
		l.mu.Lock()
		l.sync.presyncing = true
		l.mu.Unlock()
		ticket = l.wantSync(false)
		return nil
	})
	_ = l.await(context.Background(), ticket) // the job itself reports a failure to the log's owner
}

// takePresyncingLocked adds the first leader epoch to a sync job of a log that is being presynced, unless the job
// already writes a checkpoint.
func (l *Log) takePresyncingLocked(j *syncJob) {
	y := &l.sync
	switch {
	case j.epochs != nil:
		y.presynced = false
	case y.presyncing && j.end == 0:
		j.epochs = firstEpoch()
		y.presynced = true
	}
	y.presyncing = false
}

// noteEpochLocked records that the batch being published is the first batch of its leader epoch. The checkpoint must be
// rewritten, unless presyncing has already written the same entry.
func (l *Log) noteEpochLocked() {
	y := &l.sync
	y.epochs = y.epochs || !y.presynced || !slices.Equal(l.epochs, firstEpoch())
	y.presynced = false
}
