package quorum

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"ottla.dev/ottla/internal/sys/vfs"
)

// entriesOf returns empty entries of a term, from index first to last.
func entriesOf(term, first, last uint64) (out []*pb.Entry) {
	for i := first; i <= last; i++ {
		out = append(out, &pb.Entry{Index: new(i), Term: new(term), Type: pb.EntryNormal.Enum()})
	}
	return out
}

// Raft can pass the writer a new leader's entries together with a commit index that covers them, or
// a snapshot together with the entries that follow it. A crash between the writes must not leave a
// commit index that covers the old, conflicting entries: the node would apply those entries, and
// the leader could never correct the node's state.
func TestCommitIndexNeverCoversReplacedEntries(t *testing.T) {
	three := members{voters: []Voter{voter(1), voter(2), voter(3)}}
	other := startNode(t, testConfig(vfs.NewMem(), 2, 1))
	joinBroker(other, 1, 1)
	other.close()
	img := other.q.Metadata().Image()
	snap := &snapshotJob{
		id:      SnapshotID{img.Offset() + 1, img.Epoch()},
		at:      position{10, 2},
		img:     img,
		members: three,
		kraft:   kraftVersion,
	}

	for name, test := range map[string]struct {
		next *pb.Message
		last uint64
	}{
		"entries in the place of others": {
			next: &pb.Message{
				Term:    new(uint64(2)),
				Vote:    new(uint64(0)),
				Commit:  new(uint64(5)),
				Entries: entriesOf(2, 3, 5),
			},
			last: 5,
		},
		"a snapshot and what follows it": {
			next: &pb.Message{
				Term: new(uint64(2)), Vote: new(uint64(0)), Commit: new(uint64(12)), Entries: entriesOf(2, 11, 12),
				Snapshot: &pb.Snapshot{
					Data: appendOffer(nil, snap.id, &three),
					Metadata: &pb.SnapshotMetadata{
						ConfState: three.conf(),
						Index:     new(uint64(10)),
						Term:      new(uint64(2)),
					},
				},
			},
			last: 12,
		},
	} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewMem()
			cfg := testConfig(fs, 1, 1)
			cfg.Voters = three.voters
			cfg.Controller = testController(1)
			q, err := Open(cfg)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := writeSnapshot(fs, q.dir, q.cfg.Codecs, snap); err != nil {
				t.Fatal(err)
			}
			write := func(m *pb.Message) {
				t.Helper()
				if err := q.writer.writeGroup(context.Background(), []*pb.Message{m}); err != nil {
					t.Fatal(err)
				}
			}
			write(&pb.Message{
				Term:    new(uint64(1)),
				Vote:    new(uint64(0)),
				Commit:  new(uint64(2)),
				Entries: entriesOf(1, 1, 5),
			})
			disks := map[string]*vfs.Mem{}
			luck := rand.New(rand.NewPCG(1, 1))
			var mu sync.Mutex // the log syncs on goroutines of its own
			crash := func(at string) {
				mu.Lock()
				defer mu.Unlock()
				disks[fmt.Sprint(len(disks), " ", at, ", synced")] = fs.CrashClone(nil)
				disks[fmt.Sprint(len(disks), " ", at)] = fs.CrashClone(luck)
			}
			fs.OnOp(func(op vfs.Op) { crash(op.String()) })
			write(test.next)
			fs.OnOp(nil)
			crash("the end")
			if got, err := q.rlog.LastIndex(); got != test.last || err != nil {
				t.Errorf("the log ends at entry %d, want %d (%v)", got, test.last, err)
			}
			if err := q.closeFiles(); err != nil {
				t.Error(err)
			}
			for at, disk := range disks {
				cfg := cfg
				cfg.FS = disk
				q, err := Open(cfg)
				if err != nil {
					t.Errorf("crash at %s: %v", at, err)
					continue
				}
				commit := q.rlog.hard.GetCommit()
				for i := max(q.rlog.trim.index, 2) + 1; i <= commit; i++ {
					if term, err := q.rlog.Term(i); term != 2 || err != nil {
						t.Errorf("crash at %s: entry %d of term %d counts as committed, which is one of term 2 (%v)",
							at, i, term, err)
					}
				}
				if err := q.closeFiles(); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

func TestTheDurableEndOfTheRaftLogSurvivesAPowerFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfs.NewMem()
		n := startNode(t, testConfig(fs, 1, 1))
		defer n.close()
		joinBroker(n, 1, 1)
		last, err := n.q.rlog.LastIndex()
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(stateSyncDelay)
		synctest.Wait()
		file, st, _, err := openState(fs.CrashClone(nil), n.q.dir)
		if err != nil {
			t.Fatal(err)
		}
		defer file.close()
		if st.synced.last.index < last {
			t.Errorf("the state file knows of %d durable entries, want %d", st.synced.last.index, last)
		}
	})
}
