package s3

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/test/testbed"
)

var errCrash = errors.New("crash")

// A topicLog is a connect.SourceTask that commits each position at once.
type topicLog struct {
	connect.SourceTask
	records []connect.Record
	offsets map[connect.SourcePartition][]byte
	crashAt int // Emit fails once when the log has this many records, unless that is 0
}

func (l *topicLog) Offset(_ context.Context, p connect.SourcePartition, v any) (bool, error) {
	if l.offsets[p] == nil {
		return false, nil
	}
	return true, json.Unmarshal(l.offsets[p], v)
}

func (l *topicLog) Emit(_ context.Context, r *connect.SourceRecord) error {
	if l.crashAt > 0 && len(l.records) == l.crashAt {
		l.crashAt = 0
		return errCrash
	}
	l.records = append(l.records, r.Record)
	l.Advance(r.Position)
	return nil
}

func (l *topicLog) Advance(p connect.Position) {
	if l.offsets == nil {
		l.offsets = map[connect.SourcePartition][]byte{}
	}
	delete(l.offsets, p.Partition)
	if p.Offset != nil {
		l.offsets[p.Partition], _ = json.Marshal(p.Offset)
	}
}

func (*topicLog) Commit(context.Context) error { return nil }

func (*topicLog) Reject(where string, cause error) error { return fmt.Errorf("%s: %w", where, cause) }

func (r *rig) source(log *topicLog, settings ...string) *source {
	r.Helper()
	s, err := newSource(r.envOf(sourceDef(), append([]string{"format.class="}, settings...)...), log)
	r.check(err)
	r.Cleanup(s.close)
	return s
}

// read lists twice, because only the second listing confirms an object.
func (r *rig) read(s *source) error {
	_, err := s.pass(r.Context())
	if err == nil {
		_, err = s.pass(r.Context())
	}
	return err
}

// restore returns the records of the bucket, which a new task continues after each of the given counts.
func (r *rig) restore(crashes []int, settings ...string) []connect.Record {
	r.Helper()
	log := &topicLog{}
	for _, log.crashAt = range crashes {
		if err := r.read(r.source(log, settings...)); !errors.Is(err, errCrash) {
			r.Fatalf("got %v after %d records, want a crash", err, len(log.records))
		}
	}
	for range 2 { // the second task must add nothing
		r.check(r.read(r.source(log, settings...)))
	}
	return log.records
}

// upload writes records, and ends their files.
func (r *rig) upload(records []*connect.SinkRecord, settings ...string) {
	r.Helper()
	s := r.open(settings...)
	r.write(s, records)
	for _, p := range s.partitions {
		r.check(s.rotate(r.Context(), p))
	}
}

// describe returns a record's data with its schemas.
func (r *rig) describe(record connect.Record) string {
	r.Helper()
	text := fmt.Appendf(nil, "%s-%d at %d", record.Topic, record.Partition, record.Timestamp.UnixMilli())
	add := func(schema *connect.Schema, value any) {
		var err error
		if value == nil {
			schema = nil
		}
		text, err = convert.AppendJSON(append(text, ' '), schema, value)
		r.check(err)
		text = fmt.Appendf(text, " %T", value)
	}
	add(record.KeySchema, record.Key)
	add(record.ValueSchema, record.Value)
	for _, h := range record.Headers {
		text = fmt.Appendf(text, " %s=%#v", h.Name, h.Value)
	}
	return string(text)
}

func (r *rig) wantRecords(got []connect.Record, want []*connect.SinkRecord) {
	r.Helper()
	if len(got) != len(want) {
		r.Fatalf("got %d records, want %d", len(got), len(want))
	}
	for i := range got {
		if got, want := r.describe(got[i]), r.describe(want[i].Record); got != want {
			r.Fatalf("record %d is\n%s, want\n%s", i, got, want)
		}
	}
}

func (r *rig) wantValues(got []connect.Record, want string) {
	r.Helper()
	var values []string
	for _, record := range got {
		text, err := convert.AppendJSON(nil, record.ValueSchema, record.Value)
		r.check(err)
		values = append(values, string(text))
	}
	if got := strings.Join(values, " "); got != want {
		r.Errorf("got the values %s, want %s", got, want)
	}
}

func completeArchive(class string) []string {
	return []string{
		"store.kafka.keys=true", "store.kafka.headers=true",
		"format.class=" + class, "keys.format.class=" + class, "headers.format.class=JsonFormat",
	}
}

// restoreEveryFormat walks the sink's definitions of its codecs, so that the source cannot lack one.
func restoreEveryFormat(t *testing.T, store testbed.S3) {
	for class, property := range map[string]string{
		"JsonFormat": "s3.compression.type", "ByteArrayFormat": "s3.compression.type",
		"AvroFormat": "avro.codec", "ParquetFormat": "parquet.codec",
	} {
		codecs, _ := configDef().Lookup(property)
		for _, codec := range codecs.Values {
			t.Run(class+" "+codec, func(t *testing.T) {
				records := everyType(14)
				for i, record := range records {
					record.Timestamp = time.UnixMilli(int64(1000 - i))
					record.Origin.Offset *= 2 // as in a compacted topic
					if class == "ByteArrayFormat" {
						record.ValueSchema = of(connect.TypeBytes)
						record.Value = []byte("a\nb\xff"[:i%5])
					}
				}
				records[3].Value = nil
				records[0].Key = nil
				records[5].Key = nil
				records[6].Headers = []connect.Header{{Name: "h", Value: "\xff007"}, {Name: "h", Value: ""}}
				records[7].Value = nil
				r := newRig(t, store)
				r.upload(records, append(completeArchive(class), property+"="+codec, "flush.size=9")...)
				got := r.restore([]int{2, 4, 10})
				r.wantRecords(got, records)
				if schema := got[0].ValueSchema; schema == nil || schema.Name != records[0].ValueSchema.Name {
					t.Errorf("got the schema %v", schema)
				}
			})
		}
	}
}

func TestRestoreEveryFormat(t *testing.T) { restoreEveryFormat(t, startFake(t, false)) }

func TestArchivesWithoutAnIndex(t *testing.T) {
	for _, class := range []string{"JsonFormat", "AvroFormat", "ParquetFormat"} {
		r := newRig(t, startFake(t, false))
		records := everyType(4)
		for _, record := range records {
			record.KeySchema = of(connect.TypeString)
			record.Key = "k"
		}
		records[3].Value = nil
		r.upload(records, append(completeArchive(class), "headers.format.class="+class, indexProperty+"=never")...)
		for name, content := range r.objects() { // without the metadata, as from Confluent's sink
			r.store(name, content)
		}
		got := r.restore([]int{1})
		if len(got) != 4 || got[2].Key != "k" || fmt.Sprint(got[2].Headers) != fmt.Sprint(records[2].Headers) ||
			got[2].Value == nil || got[3].Value != nil {
			t.Errorf("%s: got %v", class, got)
		}
	}
}

func TestExactValuesAreKeptWithoutHeaders(t *testing.T) {
	r := newRig(t, startFake(t, false))
	records := events(6, 1)
	exact := connect.Header{Name: change.ExactHeader, Value: `[{"path":["value","x"],"text":"NaN"}]`}
	records[4].Headers = []connect.Header{{Name: "secret", Value: "x"}, exact}
	r.upload(records)
	if got := r.restore(nil); len(got) != 6 || !slices.Equal(got[4].Headers, []connect.Header{exact}) {
		t.Errorf("got %v", got)
	}
}

// The sink crashes at each of its writes, while the source follows the bucket.
func TestOrderWhileTheSinkIsWriting(t *testing.T) {
	records := events(12, 3)
	for i, record := range records {
		record.Value.(connect.Map)[1].Value = int64(i % 3)
	}
	settings := slices.Concat(completeArchive("JsonFormat"), byField(), []string{"flush.size=6"})
	r := newRig(t, startFake(t, false))
	log := &topicLog{}
	for err := errCrash; err != nil; {
		writes := 0
		r.faults(func(req *http.Request) fault {
			if req.Method != http.MethodPut {
				return pass
			}
			if writes++; writes > 1 {
				return denied
			}
			return pass
		})
		_, err = r.put(r.open(settings...), records)
		r.check(r.read(r.source(log)))
		r.wantRecords(log.records, records[:len(log.records)])
	}
	r.wantRecords(log.records, records)
}

func TestMissingObjects(t *testing.T) {
	records := events(8, 1)
	for i, record := range records {
		record.Value = connect.Map{{Key: "g", Value: int64(i % 2)}}
	}
	r := newRig(t, startFake(t, false))
	r.upload(records, slices.Concat(completeArchive("JsonFormat"), byField(), []string{"flush.size=4"})...)
	for name := range r.objects() {
		if strings.Contains(name, "g=1") {
			r.check(r.client.RemoveObject(t.Context(), r.bucket, name, minio.RemoveObjectOptions{}))
		}
	}

	// Later files show that offsets 1 and 3 have been deleted. Offset 5 may still come.
	log := &topicLog{}
	s := r.source(log)
	r.check(r.read(s))
	r.wantRecords(log.records, []*connect.SinkRecord{records[0], records[2], records[4]})
	s.now = func() time.Time { return time.Now().Add(waitWarning) }
	r.check(r.read(s))
	if got := fmt.Sprint(s.env.Host.(*connecttest.Host).Progress().Warnings); !strings.Contains(got, "at offset 5") {
		t.Errorf("got the warnings %s", got)
	}
	r.check(r.read(r.source(log, missingProperty+"=skip")))
	r.wantRecords(log.records[3:], records[6:7])
}

func TestValuesAreNotTakenForTombstonesOrGivenOtherKeys(t *testing.T) {
	const file = "topics/t/partition=0/t+0+0000000000"
	r := newRig(t, startFake(t, false))
	r.store(file+".keys.json", "1\n2\n")
	r.wantValues(r.restore(nil), "")
	r.store(file+".json", "1\n2\n3\n")
	r.wantError(r.read(r.source(&topicLog{})), "different records")
}

func TestLateAndReplacedObjects(t *testing.T) {
	for _, mode := range [][]string{nil, {"mode=GENERIC", "topic.regex.list=t:.*"}} {
		r := newRig(t, startFake(t, false))
		log := &topicLog{}
		s := r.source(log, mode...)
		for _, o := range [][2]string{{"z/t+0+5", "1\n2"}, {"a/t+0+3", "3"}, {"z/t+0+5", "1\n2"}, {"z/t+0+5", "4"}} {
			r.store("topics/t/"+o[0]+".json", o[1])
			r.check(r.read(s))
		}
		r.wantValues(log.records, "1 2 3 4")
	}
}

func TestOffsetsAndScansAreBounded(t *testing.T) {
	const n = 2*minQueue + 100
	f := &fakeS3{objects: map[string]*fakeObject{}}
	r := newRig(t, testbed.S3{Region: "us-east-1", AccessKey: "id", SecretKey: "password", URL: serve(t, f)})
	add := func(i int, age time.Duration) {
		f.mu.Lock()
		defer f.mu.Unlock()
		name := fmt.Sprintf("/%s/topics/t/%d/t+0+%d.json", r.bucket, i%7, i)
		f.objects[name] = &fakeObject{data: fmt.Append(nil, i), modified: time.Now().Add(-age)}
	}
	for i := range n {
		add(i, 24*time.Hour-time.Duration(i)*time.Second)
	}
	log := &topicLog{}
	start := func() *source {
		s := r.source(log)
		s.capacity = 1
		s.ledger.keep = 10
		return s
	}
	for range 4 {
		_, err := start().pass(t.Context())
		r.check(err)
		if len(log.offsets) > minQueue+1 {
			t.Fatalf("%d offsets after %d objects", len(log.offsets), len(log.records))
		}
	}
	add(n, singleLateness/2)
	add(n+1, 2*singleLateness)
	s := start()
	r.check(r.read(s))
	for i, record := range log.records {
		if record.Value != int64(i) {
			t.Fatalf("record %d is %v", i, record.Value)
		}
	}
	warnings := fmt.Sprint(s.env.Host.(*connecttest.Host).Progress().Warnings)
	if len(log.records) != n+1 || len(log.offsets) != 2 || !strings.Contains(warnings, "1 objects of t-0") {
		t.Errorf("got %d records, %d offsets and the warnings %s", len(log.records), len(log.offsets), warnings)
	}
}

func TestTasksShareTheObjects(t *testing.T) {
	r := newRig(t, startFake(t, false))
	for i := range 6 {
		r.store(fmt.Sprintf("topics/t/partition=%d/t+%[1]d+0.json", i), "1")
	}
	for _, mode := range [][]string{nil, {"mode=GENERIC", "topic.regex.list=t:.*"}} {
		log := &topicLog{}
		for _, task := range []string{"0/3", "1/3", "2/3", "0/1"} { // the last one finds everything read
			before := len(log.records)
			r.check(r.read(r.source(log, append(mode, "task.index="+task[:1], "task.count="+task[2:])...)))
			if read := len(log.records) - before; read == 6 || task == "0/1" && (read > 0 || before != 6) {
				t.Errorf("%v: task %s has read %d objects after %d", mode, task, read, before)
			}
		}
	}
}

func TestGenericObjects(t *testing.T) {
	r := newRig(t, startFake(t, false))
	r.store("in/a.csv", "id,name\n1,x\n2,y\n")
	r.store("in/_temporary/b.csv", "id,name\n9,z\n")
	r.store("in/c.jsonl", "3\n{\n4\n")
	r.store("in/d.txt", "unmatched")
	r.store("in/e.avro", avroMagic+"\x02")
	settings := []string{
		"mode=GENERIC", "topics.dir=in", `topic.regex.list=a:.*\.csv,b:[ce]\..*`, "csv.column.types=id:int64",
	}
	r.wantError(r.read(r.source(&topicLog{}, settings...)), "in/c.jsonl, record 2")
	got := r.restore([]int{1, 3}, append(settings, "behavior.on.error=log")...)
	r.wantValues(got, `{"id":1,"name":"x"} {"id":2,"name":"y"} 3 4`)
	if got[1].Topic != "a" || got[2].Topic != "b" {
		t.Errorf("got the topics %s and %s", got[1].Topic, got[2].Topic)
	}
}

// An outage in the middle of an object must not pass for a damaged object, which the task would skip.
func TestFailedRequestSkipsNothing(t *testing.T) {
	r := newRig(t, startFake(t, false))
	line := `"` + strings.Repeat("x", rangeBytes/3) + "\"\n"
	r.store("topics/t/partition=0/t+0+0.json", strings.Repeat(line, 4))
	r.faults(func(req *http.Request) fault {
		if strings.HasPrefix(req.Header.Get("Range"), fmt.Sprint("bytes=", rangeBytes)) {
			return denied
		}
		return pass
	})
	log := &topicLog{}
	r.wantError(r.read(r.source(log, "behavior.on.error=ignore")), "AccessDenied")
	r.faults(nil)
	r.check(r.read(r.source(log)))
	if len(log.records) != 4 {
		t.Errorf("got %d records, want 4", len(log.records))
	}
}

func TestSourceValidation(t *testing.T) {
	r := newRig(t, startFake(t, false))
	for settings, want := range map[string]string{
		"topics.dir=none":                           "no objects under",
		"mode=GENERIC":                              "topic.regex.list: ",
		"mode=GENERIC topic.regex.list=.*":          "invalid element",
		"mode=GENERIC topic.regex.list=t:. topic=t": "topic: ",
		"topic.regex.list=t:.*":                     "only with mode=GENERIC",
		"key.fields=id":                             "only with mode=GENERIC",
	} {
		got := fmt.Sprint(validateSource(t.Context(), r.envOf(sourceDef(), strings.Fields(settings)...)))
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", settings, got, want)
		}
	}
}
