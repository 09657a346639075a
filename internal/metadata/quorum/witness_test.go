package quorum

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/sys/vfs"
)

func openTestWitness(t *testing.T, fs *vfs.Mem, leader Upstream) *Witness {
	t.Helper()
	w, err := OpenWitness(ReplicaConfig{FS: fs, Dir: "/data", Codecs: testCodecs},
		func(*Witness) Upstream { return leader })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.Close() })
	return w
}

func TestAWitnessVotesOncePerEpochForAnUpToDateLog(t *testing.T) {
	for _, kraft := range []int16{0, 1} {
		fs := vfs.NewMem()
		k := kafkaOn(t, fs, kraft, voter(1), voter(2), voter(3))
		end := SnapshotID{End: k.w.next, Epoch: k.w.epoch}
		shorter := SnapshotID{End: end.End - 1, Epoch: end.Epoch}
		newer := SnapshotID{End: 1, Epoch: end.Epoch + 1}
		for _, c := range []struct {
			name string
			Candidacy
			want bool
		}{
			{"an epoch with a leader", Candidacy{Candidate: 2, Epoch: 1, Log: end}, false},
			{"a pre-vote", Candidacy{Candidate: 3, Epoch: 1, Log: end, PreVote: true}, true},
			{"a pre-vote with a shorter log", Candidacy{Candidate: 3, Epoch: 1, Log: shorter, PreVote: true}, false},
			{"a shorter log", Candidacy{Candidate: 3, Epoch: 3, Log: shorter}, false},
			{"an old epoch", Candidacy{Candidate: 2, Epoch: 2, Log: end}, false},
			{"an equal log", Candidacy{Candidate: 2, Epoch: 3, Log: end}, true},
			{"a second candidate", Candidacy{Candidate: 3, Epoch: 3, Log: newer}, false},
			{"a repeated request", Candidacy{Candidate: 2, Epoch: 3, Log: end}, true},
			{"a shorter log of a later epoch", Candidacy{Candidate: 3, Epoch: 4, Log: newer}, true},
		} {
			fs = fs.CrashClone(nil) // the power fails after each response
			if got, err := openTestWitness(t, fs, nil).Vote(c.Candidacy); err != nil || got != c.want {
				t.Errorf("kraft.version %d, %s: granted %t, %v", kraft, c.name, got, err)
			}
		}
	}
}

// fetchFunc is a leader without snapshots.
type fetchFunc struct {
	Upstream
	fetch func(from model.Offset) Fetched
}

func (f fetchFunc) Fetch(_ context.Context, from model.Offset, _ model.Epoch, _ History) (Fetched, error) {
	return f.fetch(from), nil
}

func TestAWitnessAcknowledgesOnlyWhatIsDurable(t *testing.T) {
	fs := vfs.NewMem()
	k := kafkaOn(t, fs, 0, voter(1), voter(2), voter(3))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	topics := byte(0)
	w := openTestWitness(t, fs, fetchFunc{fetch: func(from model.Offset) Fetched {
		if log, err := ReadKafkaLog(fs.CrashClone(nil), "/data", testCodecs); err != nil || log.Index != uint64(from) {
			t.Errorf("offset %d is acknowledged, but a power failure would leave %+v, %v", from, log, err)
		}
		if topics++; topics > 3 {
			cancel()
			return Fetched{}
		}
		k.w.out = nil
		k.topic(string('a'+rune(topics)), topics)
		return Fetched{Data: k.w.out, HighWatermark: from}
	}})
	if err := w.Run(ctx); err != nil {
		t.Fatal(err)
	}
}

func TestAHandoverIsInstalledAgainAfterACrash(t *testing.T) {
	for _, toKafka := range []bool{false, true} {
		fs := vfs.NewMem()
		k := kafkaOn(t, fs, 1, voter(1))
		k.topic("a", 1)
		k.snapshot()
		k.topic("b", 2)
		k.add(record.NewBeginTransactionRecord())
		k.topic("aborted", 3)
		k.save()
		h := Handover{Epoch: k.w.epoch + 1, KRaft: 1, Voters: k.nodes, ToKafka: toKafka}
		log, err := ReadKafkaLog(fs, "/data", testCodecs)
		if err == nil {
			err = fs.MkdirAll(HandoverDir("/data"), 0o755)
		}
		if err == nil {
			h.Snapshot, err = log.WriteSnapshot(fs, "/data", h.Voters, h.Epoch, testCodecs, 0)
		}
		if err != nil || fs.SyncDir(metaDir) != nil {
			t.Fatal(err)
		}
		var disks []*vfs.Mem
		luck := rand.New(rand.NewPCG(1, 2))
		fs.OnOp(func(vfs.Op) { disks = append(disks, fs.CrashClone(luck)) })
		if err := h.Install(fs, "/data", testCodecs); err != nil {
			t.Fatal(err)
		}
		fs.OnOp(nil)
		for i, disk := range disks {
			if err := h.Install(disk, "/data", testCodecs); err != nil {
				t.Fatalf("crash %d: %v", i, err)
			}
			disk = disk.CrashClone(nil)
			if toKafka {
				log, err = ReadKafkaLog(disk, "/data", testCodecs)
			} else {
				log, err = ReadOttlaLog(disk, "/data", voter(1), testCodecs)
			}
			if err != nil || log.Epoch != h.Epoch || !slices.Equal(topicNames(log.Image), []string{"a", "b"}) {
				t.Fatalf("to Kafka: %t, crash %d: %+v, %v", toKafka, i, log, err)
			}
		}
	}
}
