package s3

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

// chaos runs tasks that crash before or after any write, and whose commits are often lost.
type chaos struct {
	zombies  bool // a replaced task may continue
	fixed    bool // all tasks end their files at the same records
	repeats  bool // delivery is at least once
	settings []string
}

func (c chaos) run(r *rig, seed uint64) {
	const n = 60
	random := rand.New(rand.NewPCG(seed, 1))
	records := events(n, 3)
	type task struct {
		*sink
		next  int64
		clock time.Time
	}
	start := func(offset int64) *task {
		settings := append([]string{"store.kafka.keys=true", "keys.format.class=JsonFormat", "flush.size=6"},
			c.settings...)
		if !c.fixed {
			settings = append(settings, fmt.Sprint("flush.size=", 2+random.IntN(12)),
				"rotate.schedule.interval.ms=1000")
		}
		t := &task{r.open(settings...), offset, time.Unix(0, 0)}
		t.now = func() time.Time {
			t.clock = t.clock.Add(time.Duration(random.IntN(200)) * time.Millisecond)
			if t.next == n {
				t.clock = t.clock.Add(time.Second) // uploads the last records
			}
			return t.clock
		}
		return t
	}
	step := func(t *task) (safe int64, err error) {
		writes := random.IntN(25)
		end := []fault{denied, storedDenied}[random.IntN(2)]
		r.faults(func(req *http.Request) fault {
			if req.Method != http.MethodPut {
				return pass
			} else if writes--; writes == -1 {
				return end
			} else if writes < 0 {
				return denied
			}
			return pass
		})
		from := t.next
		t.next = min(n, from+1+random.Int64N(8))
		return r.put(t.sink, records[from:t.next])
	}
	var committed int64
	var zombie *task
	for owner, steps := start(0), 0; committed < n; steps++ {
		if steps > 1000 {
			r.Fatalf("seed %d: no progress after offset %d", seed, committed)
		}
		if zombie != nil && random.IntN(2) == 0 {
			if _, err := step(zombie); err != nil || zombie.next == n {
				zombie = nil
			}
			continue
		}
		safe, err := step(owner)
		if err != nil && !strings.Contains(err.Error(), "AccessDenied") &&
			!strings.Contains(err.Error(), "write conflict") {
			r.Fatalf("seed %d: %v", seed, err)
		}
		if err == nil && (random.IntN(3) == 0 || safe == n) {
			committed = safe
		}
		if err != nil || owner.next == n {
			owner = start(committed)
		} else if c.zombies && random.IntN(6) == 0 {
			owner, zombie = start(committed), owner
		}
	}
	for zombie != nil && zombie.next < n {
		if _, err := step(zombie); err != nil {
			break
		}
	}
	err := r.onceEach(n, true)
	if c.repeats {
		err = r.holds(n, math.MaxInt, false)
	}
	if err != nil {
		r.Errorf("seed %d: %v", seed, err)
	}
}

func byField() []string {
	return []string{"partitioner.class=FieldPartitioner", "partition.field.name=g"}
}

func crashes(t *testing.T, store testbed.S3, seeds uint64) {
	byTime := []string{
		"partitioner.class=TimeBasedPartitioner",
		"timestamp.extractor=Record",
		"partition.duration.ms=4000",
		"path.format=mm/ss",
	}
	for name, c := range map[string]chaos{
		"default":   {zombies: true},
		"field":     {zombies: true, settings: byField()},
		"time":      {zombies: true, settings: byTime},
		"wallclock": {settings: []string{byTime[0], "partition.duration.ms=300", "path.format=mm/ss.SSS"}},
		"wallclock with zombies": {
			zombies:  true,
			repeats:  true,
			settings: []string{byTime[0], "partition.duration.ms=300", "path.format=mm/ss.SSS"},
		},
		"overwrite": {zombies: true, fixed: true, settings: append(byField(), "enable.conditional.writes=false")},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range seeds {
				c.run(newRig(t, store), seed)
			}
		})
	}
}

func TestCrashesAndZombies(t *testing.T) {
	crashes(t, startFake(t, false), 3)
	t.Run("store without conditions", func(t *testing.T) {
		for seed := range uint64(4) {
			chaos{settings: byField()}.run(newRig(t, startFake(t, true)), seed)
		}
	})
}

// Only a condition stops a replaced task that ends its file at an earlier record.
func TestAZombieOverwritesWithoutConditions(t *testing.T) {
	records := events(6, 1)
	for _, c := range []struct{ requested, honored bool }{{true, true}, {true, false}, {false, true}} {
		r := newRig(t, startFake(t, !c.honored))
		conditions := fmt.Sprint("enable.conditional.writes=", c.requested)
		zombie := r.open(conditions, "flush.size=3")
		r.write(zombie, records[:2])
		owner := r.open(conditions, "flush.size=6")
		r.write(owner, records)
		warnings := owner.env.Host.(*connecttest.Host).Progress().Warnings
		if slices.Contains(warnings, ignoredConditionsWarning) == (c.honored || !c.requested) {
			t.Errorf("%+v: got the warnings %q", c, warnings)
		}
		_, _ = r.put(zombie, records[2:3]) // it may be a write conflict
		if err := r.onceEach(len(records), false); (err == nil) != (c.requested && c.honored) {
			t.Errorf("%+v: got %v", c, err)
		}
		fixed := validate(t.Context(), r.env(conditions))
		timed := validate(t.Context(), r.env(conditions, "rotate.schedule.interval.ms=1000"))
		if len(fixed) > 0 || (len(timed) == 0) != c.requested || connect.Errors(timed) != nil {
			t.Errorf("%+v: got the problems %v and %v", c, fixed, timed)
		}
	}
}

// A store can apply a request after its client has canceled it. Without conditions, that write would
// replace the object of the next task.
func TestFailedTaskLeavesNoUploadInFlight(t *testing.T) {
	f := &fakeS3{objects: map[string]*fakeObject{}, uploads: map[string]*fakeObject{}, ignoreConditions: true}
	arrived := make(chan struct{})
	restarted := make(chan struct{})
	applied := make(chan struct{})
	var failed, delayed atomic.Bool
	r := newRig(t, testbed.S3{
		Region:    "us-east-1",
		AccessKey: "id",
		SecretKey: "password",
		URL: serve(t, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			switch put := req.Method == http.MethodPut; {
			case put && strings.Contains(req.URL.Path, "/g=0/") && !failed.Swap(true):
				<-arrived
				fail(w, http.StatusForbidden, "AccessDenied")
			case put && strings.Contains(req.URL.Path, "/g=2/") && !delayed.Swap(true):
				defer close(applied)
				data, _ := io.ReadAll(req.Body)
				req.Body = io.NopCloser(bytes.NewReader(data))
				close(arrived)
				select {
				case <-req.Context().Done():
					<-restarted
				case <-time.After(250 * time.Millisecond): // the task is waiting for the response
				}
				fallthrough
			default:
				f.ServeHTTP(w, req)
			}
		})),
	})
	records := events(6, 3) // record 0 has g=0, and the others g=2
	settings := append(byField(), "store.kafka.keys=true", "keys.format.class=JsonFormat")
	_, err := r.put(r.open(append(settings, "flush.size=3")...), records)
	r.wantError(err, "AccessDenied")

	// The next task ends its first file at another record, unless it finds that of the failed task.
	next := r.open(append(settings, "flush.size=6")...)
	if _, err = r.put(next, records); err == nil {
		err = next.rotate(t.Context(), next.partitions[records[0].Origin.TopicPartition])
	}
	close(restarted)
	r.check(err)
	<-applied
	r.check(r.onceEach(len(records), true))
}

// Uploads are parallel, so tasks that crash can leave objects in one directory while earlier records of
// other directories have none.
func TestObjectsAfterAGapAreAdopted(t *testing.T) {
	for _, ignoreConditions := range []bool{false, true} {
		t.Run(fmt.Sprint("ignoreConditions=", ignoreConditions), func(t *testing.T) {
			// records 6 to 10 have g=1
			r := newRig(t, startFake(t, ignoreConditions))
			records := events(16, 3)
			r.write(r.open(append(byField(), "flush.size=2")...), records[6:10])
			r.write(r.open(append(byField(), "flush.size=6")...), records)
			r.check(r.onceEach(len(records), false))
		})
	}
}

func TestDirectoriesAreProbedOncePerAssignment(t *testing.T) {
	r := newRig(t, startFake(t, true))
	records := events(60, 3)
	var probes atomic.Int64
	r.faults(func(req *http.Request) fault {
		if req.Method == http.MethodHead {
			probes.Add(1)
		}
		return pass
	})
	s := r.open(byField()...)
	r.write(s, records[:30])
	if probes.Load() != 3 {
		t.Errorf("%d HEAD requests for 3 directories", probes.Load())
	}
	s.Revoke([]connect.TopicPartition{records[0].Origin.TopicPartition})
	r.write(r.open(append(byField(), "flush.size=1")...), records[30:])
	r.write(s, records[30:])
	r.check(r.onceEach(len(records), false))
}

// faultyStore fails the first attempt of every request for a small and a multipart object.
func faultyStore(t *testing.T, store testbed.S3, f fault) {
	r := newRig(t, store)
	tried := map[string]bool{}
	injected := 0
	r.faults(func(req *http.Request) fault {
		key := req.Method + req.URL.Path + req.URL.Query().Get("partNumber") +
			fmt.Sprint(req.URL.Query().Has("uploads"))
		if tried[key] {
			return pass
		}
		tried[key] = true
		injected = injected + 1
		return f
	})
	s := r.open("format.class=ByteArrayFormat",
		"flush.size=1", "s3.part.size=5242880", "s3.part.retries=1000", "ottla.s3.buffer.bytes=65536")
	if f == stalled || f == storedStalled {
		s.bucket.timeout = time.Second
	}
	large := make([]byte, minPartSize+1000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(large)
	r.write(s, connecttest.SinkRecords(0, connect.Record{Topic: "t", Value: large},
		connect.Record{Topic: "t", Value: "small"}))
	want := map[string]string{
		"topics/t/partition=0/t+0+0000000000.bin": string(large) + "\n",
		"topics/t/partition=0/t+0+0000000001.bin": "small\n",
	}
	r.faults(nil)
	if got := r.objects(); !maps.Equal(got, want) || injected < 6 {
		t.Errorf("after %d faults, the %d objects differ from the records", injected, len(got))
	}
}

func TestLostResponses(t *testing.T) { faultyStore(t, startFake(t, false), lost) }

// conflicts covers the names that hold something already.
func conflicts(t *testing.T, store testbed.S3) {
	r := newRig(t, store)
	records := events(6, 1)
	const second = "topics/t/partition=0/t+0+0000000003.json"
	r.store(second, "old")
	_, err := r.put(r.open(), records)
	r.wantError(err, second+" exists, and another program wrote it")
	if got := r.objects()[second]; got != "old" {
		t.Errorf("the older archive now has %q", got)
	}
	first := r.objects()["topics/t/partition=0/t+0+0000000000.json"]
	r.store(second, `{"n":3,"g":0}`+"\n") // Confluent's connector has uploaded it, but not committed its offset
	r.write(r.open(), records)
	r.check(r.onceEach(6, false))

	// Neither are the keys of an older archive replaced, nor its objects in a store that ignores conditions.
	for name, store := range map[string]testbed.S3{".keys.json": store, ".json": startFake(t, true)} {
		other := newRig(t, store)
		other.store("topics/t/partition=0/t+0+0000000000"+name, first+"old")
		_, err = other.put(other.open("store.kafka.keys=true", "keys.format.class=JsonFormat"), records)
		other.wantError(err, "another program wrote it")
	}

	records[0].Timestamp = time.Unix(99, 0)
	_, err = r.put(r.open(), records)
	r.wantError(err, "the topic was recreated")

	r = newRig(t, store)
	records = events(6, 1)
	r.write(r.open(), []*connect.SinkRecord{records[0], records[2], records[4]})
	_, err = r.put(r.open(), records)
	r.wantError(err, "was written with other settings")

	r = newRig(t, store) // two multipart uploads race
	large := connecttest.SinkRecords(0, connect.Record{Topic: "t", Value: strings.Repeat("x", minPartSize)},
		connect.Record{Topic: "t", Value: "y"})
	slow := r.open("flush.size=2", "s3.part.size=5242880")
	r.write(slow, large[:1])
	r.write(r.open("flush.size=1", "s3.part.size=5242880"), large)
	_, err = r.put(slow, large[1:])
	r.wantError(err, "write conflict")
	if got := len(r.objects()["topics/t/partition=0/t+0+0000000000.json"]); got != minPartSize+3 {
		t.Errorf("the first object has %d bytes, want only the first record", got)
	}
}

func TestConflicts(t *testing.T) { conflicts(t, startFake(t, false)) }

// After a 409, S3 requires a new multipart upload. The completion may also report it with the status 200.
func TestConflictingCompletion(t *testing.T) {
	for _, status := range []int{http.StatusConflict, http.StatusOK} {
		f := &fakeS3{objects: map[string]*fakeObject{}, uploads: map[string]*fakeObject{}}
		r := newRig(t, testbed.S3{
			Region:    "us-east-1",
			AccessKey: "id",
			SecretKey: "password",
			URL: serve(t, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
				if req.Method == http.MethodPost && req.URL.Query().Get("uploadId") == "0" {
					fail(w, status, "ConditionalRequestConflict")
				} else {
					f.ServeHTTP(w, req)
				}
			})),
		})
		r.write(
			r.open("flush.size=1", "s3.part.size=5242880"),
			connecttest.SinkRecords(0, connect.Record{Topic: "t", Value: strings.Repeat("x", minPartSize)}),
		)
		r.wantStarts(0)
	}
}

// throughWorker makes tasks fail after uploads, with files open in several partitions.
func throughWorker(t *testing.T, store testbed.S3, n int) {
	r := newRig(t, store)
	writes := 0
	r.faults(func(req *http.Request) fault {
		if req.Method == http.MethodPut {
			if writes++; writes == 3 || writes == 14 {
				return storedDenied
			}
		}
		return pass
	})
	bootstrap := ottlatest.NewCluster(t, ottlatest.Property("num.partitions", "3")).Bootstrap()[0]
	var records []*kgo.Record
	for i := range n {
		records = append(records, &kgo.Record{
			Topic: "t",
			Key:   fmt.Append(nil, i),
			Value: fmt.Appendf(nil, `{"n":%d,"g":%d}`, i, i%4),
		})
	}
	testbed.Produce(t, bootstrap, records...)
	const json = "org.apache.kafka.connect.json.JsonConverter"
	maps.Copy(r.config, map[string]string{
		"connector.class":             "io.confluent.connect.s3.S3SinkConnector",
		"topics":                      "t",
		"flush.size":                  fmt.Sprint(n / 10),
		"rotate.schedule.interval.ms": "200",
		"partitioner.class":           "io.confluent.connect.storage.partitioner.FieldPartitioner",
		"partition.field.name":        "g",
		"store.kafka.keys":            "true", "keys.format.class": r.config["format.class"],
		"key.converter":                  json,
		"key.converter.schemas.enable":   "false",
		"value.converter":                json,
		"value.converter.schemas.enable": "false",
	})
	props := testbed.WorkerProperties(bootstrap, "connect")
	props["offset.flush.interval.ms"] = "100"
	w := workertest.Start(t, props, Plugins())
	w.Do("PUT", "/connectors/s3/config", r.config, nil) // not Put, which rejects the state FAILED that the faults cause
	wait.For(t, "all offsets to be committed", func() error {
		var body struct {
			Offsets []struct{ Offset map[string]int }
		}
		err := w.Try("GET", "/connectors/s3/offsets", nil, &body)
		sum := 0
		for _, p := range body.Offsets {
			sum += p.Offset["kafka_offset"]
		}
		if err == nil && sum != n {
			err = fmt.Errorf("%d of %d", sum, n)
		}
		return err
	})
	r.check(r.onceEach(n, true))
	if log := w.Log(); !strings.Contains(log, "the object exists already") || strings.Contains(log, store.SecretKey) {
		t.Error("the log shows no adopted object, or shows the secret key")
	}
}

func TestWorker(t *testing.T) { throughWorker(t, startFake(t, false), 200) }

func TestMemoryIsBounded(t *testing.T) {
	suite.Bulk(t)
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	r := newRig(t, startFake(t, false))
	padding := strings.Repeat("x", 1000)
	records := events(16000, 100)
	for _, record := range records {
		record.Value = append(record.Value.(connect.Map), connect.Entry{Key: "p", Value: padding})
	}
	s := r.open(append(byField(), "flush.size=16000", "ottla.s3.buffer.bytes=1048576")...)
	before := heap()
	r.write(s, records[:len(records)-1])
	if grown := heap() - before; grown > 3<<20 {
		t.Errorf("the heap grew by %d bytes for 16 MB in 100 files, with a buffer of 1 MiB", grown)
	}
	r.wantStarts()
	r.write(s, records[len(records)-1:])
	r.check(r.onceEach(len(records), false))
	if s.memory != 0 || s.uploaded != 100 {
		t.Errorf("%d bytes are accounted for after %d uploads", s.memory, s.uploaded)
	}
}

func TestFilesEndEarlyWithoutSpace(t *testing.T) {
	for warning, c := range map[string]struct {
		groups  int
		setting string
	}{
		"the spool are full":      {2, "ottla.s3.spool.bytes=0"},
		"too many files are open": {150, "ottla.s3.spool.bytes=1000000"},
		"writable TMPDIR":         {2, "ottla.s3.spool.bytes=1000000"},
	} {
		t.Run(warning, func(t *testing.T) {
			if warning == "writable TMPDIR" {
				t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
			}
			r := newRig(t, startFake(t, false))
			n := max(200, 12000/c.groups)
			s := r.open(append(byField(), fmt.Sprint("flush.size=", 2*n), "ottla.s3.buffer.bytes=65536", c.setting)...)
			committed := r.write(s, events(n, c.groups))
			r.check(r.onceEach(int(committed), false))
			got := s.env.Host.(*connecttest.Host).Progress().Warnings
			if committed == 0 || s.memory > 65536 || !strings.Contains(fmt.Sprint(got), warning) {
				t.Errorf("offset %d, %d bytes in memory, warnings %q", committed, s.memory, got)
			}
		})
	}
}
