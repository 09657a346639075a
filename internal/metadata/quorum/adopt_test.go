package quorum

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/vfs"
)

const metaDir = "/data/" + metadataDirName

// A kafka writes a metadata directory as Apache Kafka does with a single controller. Each start
// uses an epoch above all those in the directory.
type kafka struct {
	t     testing.TB
	fs    *vfs.Mem
	kraft int16
	nodes []Voter

	w *batcher
	// at is the base offset of the newest segment; old is its content from before this start.
	at  model.Offset
	old []byte
}

// kafkaOn simulates a start of Kafka on a directory.
func kafkaOn(t testing.TB, fs *vfs.Mem, kraft int16, nodes ...Voter) *kafka {
	t.Helper()
	if err := errors.Join(fs.MkdirAll(metaDir, 0o755), fs.SyncDir("/"), fs.SyncDir("/data")); err != nil {
		t.Fatal(err)
	}
	f, err := readKafkaLog(fs, metaDir, testCodecs)
	if err != nil {
		t.Fatal(err)
	}
	k := &kafka{
		t:     t,
		fs:    fs,
		kraft: kraft,
		nodes: nodes,
		at:    f.end,
		w:     newBatcher(testCodecs, f.end, f.highestEpoch+1, 1000),
	}
	list, err := fs.ReadDir(metaDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range list {
		var base int64
		if n, _ := fmt.Sscanf(e.Name(), "%020d.log", &base); n == 1 && strings.HasSuffix(e.Name(), ".log") {
			k.at = model.Offset(base)
			if k.old, err = vfs.ReadFile(fs, filepath.Join(metaDir, e.Name()), 1<<20); err != nil {
				t.Fatal(err)
			}
		}
	}
	leader := leaderChange(nodes[0], nodes)
	recs := []controlRecord{leader}
	if f.end == 0 {
		recs = append(recs, votersRecords(nodes, kraft)...)
	}
	if err := k.w.controls(recs...); err != nil {
		t.Fatal(err)
	}
	if f.end == 0 {
		k.add(record.NewBeginTransactionRecord(),
			&record.FeatureLevelRecord{Name: feature.MetadataVersion, FeatureLevel: feature.MetadataLatest},
			&record.FeatureLevelRecord{Name: feature.EligibleLeaderVersion, FeatureLevel: 1},
			record.NewEndTransactionRecord())
	}
	k.save()
	return k
}

func (k *kafka) add(recs ...record.Metadata) {
	k.t.Helper()
	if err := errors.Join(k.w.add(recs, feature.MetadataLatest), k.w.flush()); err != nil {
		k.t.Fatal(err)
	}
}

func (k *kafka) topic(name string, id byte) {
	k.t.Helper()
	uuid := model.UUID{0: 0xee, 15: id}
	k.add(&record.TopicRecord{Name: name, TopicID: uuid}, &record.PartitionRecord{
		TopicID:             uuid,
		Replicas:            []int32{1},
		ISR:                 []int32{1},
		Leader:              1,
		LeaderRecoveryState: 0,
		Directories:         []model.UUID{{0: 0xdd, 15: 1}},
	})
}

// save makes what was written so far durable.
func (k *kafka) save() {
	k.t.Helper()
	name := filepath.Join(metaDir, fmt.Sprintf("%020d.log", int64(k.at)))
	data := append(slices.Clone(k.old), k.w.out...)
	state := fmt.Sprintf(
		`{"leaderId":1,"leaderEpoch":%d,"votedId":-1,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}`,
		k.w.epoch)
	if k.kraft == 0 {
		state = fmt.Sprintf(
			`{"clusterId":"","leaderId":1,"leaderEpoch":%d,"votedId":-1,"appliedOffset":0,"currentVoters":[{"voterId":1}],"data_version":0}`,
			k.w.epoch)
	}
	err := errors.Join(
		vfs.WriteFileSync(k.fs, name, data, 0o644),
		vfs.WriteFileSync(k.fs, filepath.Join(metaDir, kafkaStateName), []byte(state), 0o644),
	)
	if err != nil {
		k.t.Fatal(err)
	}
}

// snapshot writes a snapshot of the whole log and rolls a new segment.
func (k *kafka) snapshot() {
	k.t.Helper()
	k.save()
	f, err := readKafkaLog(k.fs, metaDir, testCodecs)
	if err == nil {
		_, err = writeSnapshot(k.fs, metaDir, testCodecs, &snapshotJob{
			id:      SnapshotID{f.end, f.epoch},
			img:     f.img,
			members: members{voters: k.nodes},
			kraft:   k.kraft,
		})
	}
	if err != nil {
		k.t.Fatal(err)
	}
	k.at = k.w.next
	k.old = nil
	k.w.out = nil
}

// image returns the image that Kafka would load from the directory.
func (k *kafka) image() *image.Image {
	k.t.Helper()
	f, err := readKafkaLog(k.fs, metaDir, testCodecs)
	if err != nil {
		k.t.Fatal(err)
	}
	return f.img
}

// contents formats an image without its offset and the controllers' own records.
func contents(img *image.Image) string {
	var b strings.Builder
	for r := range img.Records() {
		if _, ok := r.(*record.RegisterControllerRecord); !ok {
			fmt.Fprintln(&b, r)
		}
	}
	return b.String()
}

func TestTakesOverWhatKafkaLeft(t *testing.T) {
	for name, write := range map[string]func(*kafka){
		"log only": func(k *kafka) { k.topic("a", 1) },
		"snapshot and log": func(k *kafka) {
			k.topic("a", 1)
			k.snapshot()
			k.topic("b", 2)
		},
		"snapshot at the end": func(k *kafka) {
			k.topic("a", 1)
			k.snapshot()
		},
		"open transaction": func(k *kafka) {
			k.topic("a", 1)
			k.add(record.NewBeginTransactionRecord())
			k.topic("half", 2)
		},
		"transaction in snapshot": func(k *kafka) {
			k.snapshot()
			k.add(record.NewBeginTransactionRecord())
			k.topic("half", 2)
		},
	} {
		for _, kraft := range []int16{0, 1} {
			t.Run(fmt.Sprint(name, " kraft ", kraft), func(t *testing.T) {
				fs := vfs.NewMem()
				k := kafkaOn(t, fs, kraft, voter(1))
				write(k)
				k.save()
				before := k.image()
				led := k.w.epoch
				n := startNode(t, testConfig(fs, 1, 1))
				joinBroker(n, 1, 1)
				img := n.q.Metadata().Image()
				if want := contents(before); !containsLines(contents(img), want) {
					t.Errorf("after the take-over\n%swanted is\n%s", contents(img), want)
				}
				if img.Epoch() <= led || img.InTransaction() || slices.Contains(topicNames(img), "half") {
					t.Errorf("epoch %d, Kafka's was %d; in transaction %t; topics %q",
						img.Epoch(), led, img.InTransaction(), topicNames(img))
				}
				do[*kmsg.CreateTopicsResponse](n, createTopics("ours"))
				n.close()
				if got := rebuiltOnDisk(t, fs); !slices.Contains(topicNames(got), "ours") {
					t.Errorf("Kafka would find the topics %q", topicNames(got))
				}
				if f, err := readKafkaLog(fs, metaDir, testCodecs); err != nil || f.kraft != kraft {
					t.Errorf("kraft.version is %d, was %d (%v)", f.kraft, kraft, err)
				}
				again := startNode(t, testConfig(fs, 1, 2))
				joinBroker(again, 1, 2)
				got := topicNames(again.q.Metadata().Image())
				if !slices.Contains(got, "ours") || len(got) != len(topicNames(before))+1 {
					t.Errorf("after a restart there are %q", got)
				}
				again.close()
			})
		}
	}
}

// containsLines reports whether every line of want is in text.
func containsLines(text, want string) bool {
	have := map[string]bool{}
	for line := range strings.Lines(text) {
		have[line] = true
	}
	for line := range strings.Lines(want) {
		if !have[line] {
			return false
		}
	}
	return true
}

// rebuiltOnDisk returns the image that Kafka would build from the directory.
func rebuiltOnDisk(t testing.TB, fs *vfs.Mem) *image.Image {
	t.Helper()
	f, err := readKafkaLog(fs, metaDir, testCodecs)
	if err != nil {
		t.Fatal(err)
	}
	return f.img
}

func TestTakesOverAgainAfterKafkaHasLed(t *testing.T) {
	fs := vfs.NewMem()
	startNode(t, testConfig(fs, 1, 1)).close()
	want := []string{}
	for round := range 3 {
		k := kafkaOn(t, fs, 1, voter(1))
		name := fmt.Sprint("kafka-", round)
		k.topic(name, byte(round))
		if round == 1 {
			k.snapshot()
		}
		k.save()
		n := startNode(t, testConfig(fs, 1, uint64(round)))
		joinBroker(n, 1, byte(round))
		ours := fmt.Sprint("ottla-", round)
		do[*kmsg.CreateTopicsResponse](n, createTopics(ours))
		want = append(want, name, ours)
		slices.Sort(want)
		if got := topicNames(n.q.Metadata().Image()); !slices.Equal(got, want) {
			t.Errorf("round %d: topics %q, want %q", round, got, want)
		}
		n.close()
	}
}

// controller.quorum.voters has no directory IDs.
func TestTheSnapshotOfATakeOverHasTheEndpointOfAStaticVoter(t *testing.T) {
	fs := vfs.NewMem()
	startNode(t, testConfig(fs, 1, 1)).close()
	k := kafkaOn(t, fs, 1, voter(1))
	cfg := testConfig(fs, 1, 2)
	cfg.Voters[0].DirectoryID = model.ZeroUUID
	startNode(t, cfg).close()
	id := SnapshotID{k.w.next, k.w.epoch}
	_, logged, err := loadSnapshot(fs, snapshotName(metaDir, id), testCodecs, id)
	if err != nil || !slices.Equal(logged.voters, []Voter{voter(1)}) {
		t.Errorf("the snapshot has the voters %v (%v)", logged.voters, err)
	}
}

func TestAVoterWithoutAListenerIsLoggedWithoutAnEndpoint(t *testing.T) {
	var v record.VotersRecord
	err := v.Read(votersRecord([]Voter{{ID: 1, DirectoryID: dirID(1)}}).value, 0)
	if err != nil || len(v.Voters[0].Endpoints) != 0 {
		t.Errorf("the record is %+v (%v)", v, err)
	}
}

// A crash at any step of a takeover leaves either a complete Kafka directory or an Ottla directory,
// and the next start succeeds.
func TestCrashDuringATakeOver(t *testing.T) {
	for _, returning := range []bool{false, true} {
		fs := vfs.NewMem()
		if returning {
			n := startNode(t, testConfig(fs, 1, 1))
			joinBroker(n, 1, 1)
			do[*kmsg.CreateTopicsResponse](n, createTopics("old"))
			n.close()
		}
		k := kafkaOn(t, fs, 1, voter(1))
		k.topic("a", 1)
		if !returning {
			k.snapshot()
		}
		k.topic("b", 2)
		k.add(record.NewBeginTransactionRecord())
		k.save()
		want := topicNames(k.image())
		var mu sync.Mutex // the log and the writer run concurrently
		var disks []*vfs.Mem
		var ops []string
		r := rand.New(rand.NewPCG(1, 2))
		fs.OnOp(func(op vfs.Op) {
			mu.Lock()
			defer mu.Unlock()
			for _, luck := range []*rand.Rand{nil, r} {
				disks = append(disks, fs.CrashClone(luck))
				ops = append(ops, op.String())
			}
		})
		n := startNode(t, testConfig(fs, 1, 1))
		joinBroker(n, 1, 7)
		fs.OnOp(nil)
		n.close()
		for i, disk := range disks {
			f, err := readKafkaLog(disk, metaDir, testCodecs)
			if err != nil {
				t.Fatalf("returning %t, crash at %s: Kafka could not go on: %v", returning, ops[i], err)
			}
			if got := topicNames(f.img); !slices.Equal(got, want) {
				t.Fatalf("returning %t, crash at %s: Kafka would find %q, want %q", returning, ops[i], got, want)
			}
			next, err := tryStart(t, testConfig(disk, 1, 1))
			if err != nil {
				t.Fatalf("returning %t, crash at %s: %v", returning, ops[i], err)
			}
			joinBroker(next, 1, 8)
			if got := topicNames(next.q.Metadata().Image()); !slices.Equal(got, want) {
				t.Fatalf("returning %t, crash at %s: topics %q, want %q", returning, ops[i], got, want)
			}
			next.close()
		}
		t.Logf("returning %t: %d crashes", returning, len(disks))
	}
}

func TestUnsupportedKafkaLogIsNotModified(t *testing.T) {
	tiered := "True" // Kafka parses booleans case-insensitively
	for name, c := range map[string]struct {
		nodes []Voter
		write func(*kafka)
		want  error
		says  string
	}{
		"three controllers": {
			nodes: []Voter{voter(1), voter(2), voter(3)},
			want:  ErrUnsupported,
			says:  "nodes 1, 2, 3",
		},
		"another controller": {nodes: []Voter{voter(2)}, want: ErrUnsupported, says: "node 2"},
		"tiered topic": {write: func(k *kafka) {
			k.add(&record.ConfigRecord{
				ResourceType: 2,
				ResourceName: "far",
				Name:         "remote.storage.enable",
				Value:        &tiered,
			})
		}, want: ErrUnsupported, says: `"far"`},
		"newer metadata.version": {write: func(k *kafka) {
			k.add(&record.FeatureLevelRecord{Name: feature.MetadataVersion, FeatureLevel: feature.MetadataLatest + 1})
		}, want: ErrUnsupported, says: "metadata.version"},
		"unknown feature": {
			write: func(k *kafka) { k.add(&record.FeatureLevelRecord{Name: "warp.version", FeatureLevel: 1}) },
			want:  ErrUnsupported,
			says:  "warp.version",
		},
		"unknown record": {write: func(k *kafka) {
			b := testCodecs.NewBuilder(batch.Plain(k.w.next, k.w.epoch))
			b.Add(1, nil, []byte{1, 120, 0, 0})
			data, err := b.Build()
			if err != nil {
				k.t.Fatal(err)
			}
			k.w.out = append(k.w.out, data...)
		}, want: ErrUnsupported, says: "120"},
		"damage before the newest segment": {write: func(k *kafka) {
			k.topic("a", 1)
			k.save()
			k.at = k.w.next
			k.old = nil
			k.w.out = nil
			k.topic("b", 2)
			name := filepath.Join(metaDir, fmt.Sprintf("%020d.log", 0))
			data, err := vfs.ReadFile(k.fs, name, 1<<20)
			if err == nil {
				data[len(data)-3] ^= 1
				err = vfs.WriteFileSync(k.fs, name, data, 0o644)
			}
			if err != nil {
				k.t.Fatal(err)
			}
		}, says: "CRC"},
	} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewMem()
			nodes := c.nodes
			if nodes == nil {
				nodes = []Voter{voter(1)}
			}
			k := kafkaOn(t, fs, 1, nodes...)
			if c.write != nil {
				c.write(k)
			}
			k.save()
			before := files(t, fs)
			for range 2 {
				err := Examine(fs, "/data", testCodecs, voter(1))
				_, opened := tryStart(t, testConfig(fs, 1, 1))
				for _, err := range []error{err, opened} {
					if err == nil || c.want != nil && !errors.Is(err, c.want) ||
						!strings.Contains(err.Error(), c.says) {
						t.Errorf("%v, want %v and %q", err, c.want, c.says)
					}
				}
			}
			after := files(t, fs)
			for name, data := range before {
				if after[name] != data {
					t.Errorf("%s has changed", name)
				}
			}
		})
	}
}

// files returns the content of the metadata directory.
func files(t testing.TB, fs *vfs.Mem) map[string]string {
	t.Helper()
	list, err := fs.ReadDir(metaDir)
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]string{}
	for _, e := range list {
		if e.IsDir() {
			continue
		}
		data, err := vfs.ReadFile(fs, filepath.Join(metaDir, e.Name()), 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		out[e.Name()] = string(data)
	}
	return out
}

func TestTornEndOfKafkaLogIsTruncated(t *testing.T) {
	fs := vfs.NewMem()
	k := kafkaOn(t, fs, 1, voter(1))
	k.topic("a", 1)
	whole := len(k.w.out)
	k.topic("torn", 2)
	k.w.out = k.w.out[:whole+40]
	k.save()
	n := startNode(t, testConfig(fs, 1, 1))
	joinBroker(n, 1, 1)
	if got := topicNames(n.q.Metadata().Image()); !slices.Equal(got, []string{"a"}) {
		t.Errorf("topics %q", got)
	}
	n.close()
}

// Kafka 4.4 formats a directory with a snapshot at offset 0. Earlier versions wrote
// bootstrap.checkpoint.
func TestFormattedDirectoryBootstrapsFromItsRecords(t *testing.T) {
	recs := []record.Metadata{
		&record.FeatureLevelRecord{Name: feature.MetadataVersion, FeatureLevel: 25},
		&record.FeatureLevelRecord{Name: feature.TransactionVersion, FeatureLevel: 1},
		&record.UserScramCredentialRecord{
			Name:       "admin",
			Mechanism:  1,
			Salt:       []byte("salt"),
			StoredKey:  []byte("stored"),
			ServerKey:  []byte("server"),
			Iterations: 4096,
		},
	}
	img, err := image.Load(0, 0, slices.Values(recs))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{
		metaDir + "/00000000000000000000-0000000000.checkpoint", "/data/bootstrap.checkpoint",
	} {
		fs := vfs.NewMem()
		if err := fs.MkdirAll(metaDir, 0o755); err != nil {
			t.Fatal(err)
		}
		if _, err := writeSnapshot(fs, metaDir, testCodecs, &snapshotJob{img: img}); err != nil {
			t.Fatal(err)
		}
		if err := fs.Rename(snapshotName(metaDir, SnapshotID{}), name); err != nil {
			t.Fatal(err)
		}
		if err := Examine(fs, "/data", testCodecs, voter(1)); err != nil {
			t.Fatal(err)
		}
		got, err := Bootstrap(fs, "/data", testCodecs)
		if err != nil || fmt.Sprint(got) != fmt.Sprint(slices.Collect(img.Records())) {
			t.Errorf("%s: %v, %v", name, got, err)
		}
		n := startNode(t, testConfig(fs, 1, 1)) // a formatted directory starts normally
		joinBroker(n, 1, 1)
		n.close()
	}
}

func FuzzKafkaLog(f *testing.F) {
	fs := vfs.NewMem()
	k := kafkaOn(f, fs, 0, voter(1))
	k.topic("a", 1)
	k.save()
	whole := files(f, fs)
	log := whole[fmt.Sprintf("%020d.log", 0)]
	state := whole[kafkaStateName]
	f.Add([]byte(log), []byte(state))
	f.Add([]byte(log[:len(log)/2]), []byte("{}"))
	f.Add([]byte{}, []byte(`{"leaderEpoch":-7,"data_version":1}`))
	f.Fuzz(func(t *testing.T, log, state []byte) {
		fs := vfs.NewMem()
		if err := fs.MkdirAll(metaDir, 0o755); err != nil {
			t.Fatal(err)
		}
		err := errors.Join(
			vfs.WriteFileSync(fs, metaDir+fmt.Sprintf("/%020d.log", 0), log, 0o644),
			vfs.WriteFileSync(fs, metaDir+"/"+kafkaStateName, state, 0o644),
		)
		if err != nil {
			t.Fatal(err)
		}
		got, err := readKafkaLog(fs, metaDir, testCodecs)
		if err == nil && (got.highestEpoch < got.epoch || got.end > 0 && got.img.Offset() != got.end-1) {
			t.Fatalf("end %d, image at %d, epoch %d of %d", got.end, got.img.Offset(), got.epoch, got.highestEpoch)
		}
	})
}
