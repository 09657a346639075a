package s3

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
)

func TestKeysHeadersAndTombstones(t *testing.T) {
	records := connecttest.SinkRecords(7,
		connect.Record{
			Topic:     "t",
			Partition: 2,
			Key:       "a",
			Value:     "x",
			Headers:   []connect.Header{{Name: "h", Value: int8(1)}, {Name: "h"}},
		},
		connect.Record{Topic: "t", Partition: 2, Key: "b"},
		connect.Record{Topic: "t", Partition: 2, Key: "c", Value: "z"})
	r := newRig(t, startFake(t, false))
	_, err := r.put(r.open(nullsProperty+"=fail"), records)
	r.wantError(err, "t-2 at offset 8 is a tombstone")
	s := r.open("behavior.on.null.values=ignore", "errors.tolerance=all", "errors.deadletterqueue.topic.name=dead")
	task := s.task.(*connecttest.SinkTask)
	task.Tolerate = true
	if offset := r.write(s, records); offset != 7 || len(task.Rejected) != 1 {
		t.Errorf("offset %d with %d dead letters, want 7 with 1", offset, len(task.Rejected))
	}
	s.Revoke([]connect.TopicPartition{records[0].Origin.TopicPartition})
	if pending, _ := s.Flush(t.Context()); len(pending) > 0 || s.memory != 0 {
		t.Errorf("%v and %d bytes remain after Revoke", pending, s.memory)
	}
	r.write(
		r.open(
			"behavior.on.null.values=write",
			"store.kafka.keys=true",
			"store.kafka.headers=true",
			"headers.format.class=JsonFormat",
			"keys.format.class=ByteArrayFormat",
			`format.bytearray.separator=\t\u00e9`,
		),
		records,
	)
	r.wantObjects(map[string]string{
		"topics/t/partition=2/t+2+0000000007.json":     "\"x\"\n\"z\"\n",
		"topics/t/partition=2/t+2+0000000007.keys.bin": "a\téc\té",
		"topics/t/partition=2/t+2+0000000007.headers.json": `{"headers":[{"key":"h","value":"1"},{"key":"h","value":null}]}` +
			"\n" + `{"headers":[]}` + "\n",
		"topics/t/tombstone/t+2+0000000008.keys.bin":     "b\té",
		"topics/t/tombstone/t+2+0000000008.headers.json": `{"headers":[]}` + "\n",
	})
}

func TestTombstonesOfChangeEventsAreSkipped(t *testing.T) {
	source := connect.Map{{Key: "connector", Value: "postgresql"}, {Key: "table", Value: "t"}}
	event := connect.Record{Topic: "t", Key: "k", Value: connect.Map{
		{Key: "before", Value: connect.Map{}}, {Key: "after"}, {Key: "source", Value: source}, {Key: "op", Value: "d"},
	}}
	tombstone := connect.Record{Topic: "t", Key: "k"}
	r := newRig(t, startFake(t, false))
	s := r.open("flush.size=1")
	records := connecttest.SinkRecords(5, tombstone, event, tombstone)
	s.task = &connecttest.RereadingTask{Log: connecttest.SinkRecords(4, event)}
	if offset := r.write(s, records); offset != 8 {
		t.Errorf("the offset to commit is %d, want 8", offset)
	}
	r.wantStarts(6)
	_, err := r.put(r.open(nullsProperty+"=fail"), records[1:])
	r.wantError(err, "t-0 at offset 7 is a tombstone")

	// Compaction may have removed the event of another key, and MongoDB's events lack the old row.
	keyless := event
	keyless.Value = append(connect.Map{{Key: "before"}}, event.Value.(connect.Map)[1:]...)
	for _, pair := range [][]connect.Record{{event, {Topic: "t", Key: "other"}}, {keyless, tombstone}} {
		r = newRig(t, startFake(t, false))
		r.upload(connecttest.SinkRecords(0, pair...))
		if r.objects()["topics/t/tombstone/t+0+0000000001.keys.avro"] == "" {
			t.Errorf("the archive lacks the deleted key %v", pair[1].Key)
		}
	}
}

func TestNamesAndRejectedRecords(t *testing.T) {
	r := newRig(t, startFake(t, false))
	const (
		timed = "partitioner.class=TimeBasedPartitioner timestamp.extractor=RecordField timestamp.field=at.v "
		field = "partitioner.class=FieldPartitioner partition.field.name="
	)
	for _, c := range []struct {
		settings string
		value    any
		want     string // a name, or a part of an error
	}{
		{"topics.dir= file.delim=# directory.delim=_ filename.offset.zero.pad.width=3", 0, "t_partition=0_t#0#000"},
		{
			"partitioner.class=HourlyPartitioner timestamp.extractor=Record timezone=Asia/Kolkata",
			0,
			"topics/t/year=2024/month=12/day=31/hour=05/t+0+0000000000",
		},
		{
			"partitioner.class=DailyPartitioner timestamp.extractor=Record timezone=-08:00",
			0,
			"topics/t/year=2024/month=12/day=30/t+",
		},
		{
			"partitioner.class=DailyPartitioner s3.schema.partition.affix.type=PREFIX",
			0,
			"topics/t/schema_name=Order/year=2001/month=09/day=09/t+",
		},
		{
			timed + "partition.duration.ms=900000 path.format=YYYY/xxxx-'W'ww-e/DDD/yy''MMM/EEEE/hha_mm/",
			"2024-12-30T13:59:59.5+0100",
			"/t/2024/2025-W01-1/365/24'Dec/Monday/12PM_45/t+",
		},
		{
			timed + "partition.duration.ms=86400000 path.format=YYYYMMddZ timezone=Europe/Berlin",
			"2024-03-31T20:00:00Z",
			"/t/20240331+0100/t+",
		},
		// a day without midnight
		{
			timed + "partition.duration.ms=86400000 path.format=YYYYMMdd timezone=America/Sao_Paulo",
			"2018-11-04T20:00:00Z",
			"/t/20181104/t+",
		},
		{
			timed + "partition.duration.ms=86400000 path.format=YYYYMMdd timezone=America/Sao_Paulo",
			"2018-02-18T20:00:00Z",
			"/t/20180218/t+",
		},
		{
			timed + "partition.duration.ms=1000 path.format=YYYY-MM-dd'T'HHmmss.SSS",
			int64(-1),
			"/t/1969-12-31T235959.000/t+",
		},
		{timed + "partition.duration.ms=1 path.format=YYYY", "yesterday", "at.v (STRING) is not a timestamp"},
		{field + "v,paid", "DE", "topics/t/v=DE/paid=true/t+"},
		{timed + "partition.duration.ms=3600000 path.format=YYYYMMddHH", "1774794600000", "/t/2026032914/t+"},
		{field + "at.v,paid", "DE", "topics/t/at.v=DE/paid=true/t+"},
		{field + "at.w", "DE", "no field w"},
		{field + "v", nil, "topics/t/v=null/t+"},
		{field + "v", 1.5, "FLOAT64, not a string"},
		{field + "w", "", "no field w"},
		{field + "v", "N/A \\=?é:+100%\n\xff", "/v=N%2FA %5C%3D%3Fé:+100%25%0A%FF/t+"},
		{field + "v", "Null", "/v=%4Eull/t+"},
		{field + "v " + escapeProperty + "=false", "x/../../../y", `the directory "." or ".."`},
		{field + "v " + escapeProperty + "=false", "a\x00", "control character"},
		{field + "v", strings.Repeat("x", 1000), "exceed 1024 bytes"},
		{"format.class=ByteArrayFormat", 0, "cannot write STRUCT"},
	} {
		if c.value == 0 {
			c.value = ""
		}
		leaf := &connect.Schema{
			Type: map[string]connect.Type{
				"string":  connect.TypeString,
				"<nil>":   connect.TypeString,
				"int64":   connect.TypeInt64,
				"float64": connect.TypeFloat64,
			}[fmt.Sprintf("%T", c.value)],
			Optional: true,
		}
		at := record("At", "v", leaf, c.value)
		records := structs(record("Order", "v", leaf, c.value, "paid", of(connect.TypeBoolean), true, "at", at.Schema,
			at))
		records[0].Timestamp = time.Date(2024, 12, 30, 23, 45, 0, 0, time.UTC)
		s := r.open(strings.Fields(c.settings)...)
		s.now = func() time.Time { return time.Unix(1e9, 0) }
		_, err := r.put(s, records)
		got := fmt.Sprint(err)
		for _, f := range s.partitions[records[0].Origin.TopicPartition].files {
			got = f.name
		}
		rejected := len(s.task.(*connecttest.SinkTask).Rejected) > 0
		if !strings.Contains(got, c.want) || rejected != (err != nil) {
			t.Errorf("%s: got %s, want %s", c.settings, got, c.want)
		}
	}
}

func TestTimestampFieldHasTheUnitOfItsSchema(t *testing.T) {
	r := newRig(t, startFake(t, false))
	s := r.open("partitioner.class=DailyPartitioner", "timestamp.extractor=RecordField", "timezone=-08:00")
	const day = "year=2026/month=10/day=25"
	at := time.Date(2026, 10, 25, 20, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		name  string
		value any
		want  string
	}{
		{"io.debezium.time.Timestamp", at.UnixMilli(), day},
		{"io.debezium.time.MicroTimestamp", at.UnixMicro(), day},
		{"io.debezium.time.MicroTimestamp", int64(2e11), "year=1970/month=01/day=02"},
		{"io.debezium.time.NanoTimestamp", at.UnixNano(), day},
		{"io.debezium.time.Date", int32(at.Unix() / 86400), day},
		{"io.debezium.time.MicroTime", int64(1), "not a date or a timestamp"},
		{"", at.UnixMicro(), day},
		{"", at.UnixNano(), day},
	} {
		row := structs(record("R", "timestamp", &connect.Schema{Type: connect.TypeInt64, Name: c.name}, c.value))[0]
		instant, err := s.names.time(row, at)
		if got := fmt.Sprint(s.names.timeDirectory(instant), err); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

func TestWallclockContinuesInAnEarlierDirectory(t *testing.T) {
	r := newRig(t, startFake(t, false))
	records := events(6, 1)
	for hour, n := range []int{3, 6} {
		s := r.open("partitioner.class=HourlyPartitioner")
		s.now = func() time.Time { return time.Unix(int64(hour+1)*3600, 0) }
		r.write(s, records[:n])
	}
	r.check(r.onceEach(len(records), false))
}

func TestRotation(t *testing.T) {
	const timed = "partitioner.class=TimeBasedPartitioner path.format=ss partition.duration.ms=3000 timestamp.extractor=Record "
	for settings, want := range map[string][]int{
		"flush.size=4": {0, 4},
		"flush.size=5 " + strings.Join(byField(), " "):                           {0, 1, 5, 6},
		"partitioner.max.open.files=2 " + timed:                                  {0, 3},
		"rotate.interval.ms=4000 timestamp.extractor=Record":                     {0, 4},
		"rotate.interval.ms=4000":                                                {0, 4},
		"rotate.interval.ms=7000 " + timed:                                       {0, 3, 6},
		"rotate.interval.ms=5000 rotate.file.on.partition.change=false " + timed: {0, 3},
		"rotate.schedule.interval.ms=7000":                                       {0, 3}, // at midnight, and 7 seconds later
		timed + "timestamp.extractor=Wallclock":                                  {0, 2, 5},
	} {
		t.Run(settings, func(t *testing.T) {
			r := newRig(t, startFake(t, false))
			s := r.open(append([]string{"flush.size=100"}, strings.Fields(settings)...)...)
			records := events(10, 1)
			for i, record := range records {
				record.Value = connect.Map{{Key: "g", Value: i%2 == 0}}
				s.now = func() time.Time { return time.Unix(int64(86400-2+i), 0) }
				r.write(s, records[i:i+1])
			}
			r.wantStarts(want...)
		})
	}
}

func TestSchemaCompatibility(t *testing.T) {
	text := &connect.Schema{Type: connect.TypeString, Default: "none"}
	old := func(version int) *connect.Struct {
		v := record("R", "a", of(connect.TypeInt32), int32(1))
		v.Schema.Version = version
		return v
	}
	wide := func(version int, a connect.Type, value any) *connect.Struct {
		v := record("R", "a", of(a), value, "b", text, "x")
		v.Schema.Version = version
		return v
	}
	const (
		o    = "{\"a\":1}\n"
		w    = "{\"a\":2,\"b\":\"x\"}\n"
		up   = "{\"a\":1,\"b\":\"none\"}\n"
		down = "{\"a\":2}\n"
	)
	v2 := wide(2, connect.TypeInt32, int32(2))
	long := wide(2, connect.TypeInt64, int64(2))
	unversioned := wide(0, connect.TypeInt32, int32(2))
	for _, c := range []struct {
		mode   string
		values []*connect.Struct
		want   map[int]string
	}{
		{"NONE", []*connect.Struct{old(1), old(1), v2, old(1)}, map[int]string{0: o + o, 2: w, 3: o}},
		{"BACKWARD", []*connect.Struct{old(1), long, old(1)}, map[int]string{0: o, 1: w + up}},
		{"FULL", []*connect.Struct{v2, old(3), v2}, map[int]string{0: w, 1: o + down}},
		{"BACKWARD", []*connect.Struct{unversioned, old(0), unversioned}, map[int]string{0: w + up + w}},
		{"FORWARD", []*connect.Struct{old(1), v2, long}, map[int]string{0: o + down, 2: w}},
		{"FORWARD", []*connect.Struct{old(0), unversioned}, map[int]string{0: o + down}},
	} {
		r := newRig(t, startFake(t, false))
		r.write(r.open("flush.size=100", "schema.compatibility="+c.mode), structs(append(c.values, record("End"))...))
		want := map[string]string{}
		for offset, text := range c.want {
			want[fmt.Sprintf("topics/t/partition=0/t+0+%010d.json", offset)] = text
		}
		r.wantObjects(want)
	}
}

func TestObjectOptions(t *testing.T) {
	key := base64.StdEncoding.EncodeToString(make([]byte, 32))
	for settings, want := range map[string]string{
		"s3.ssea.name=AES256":                      "PUT X-Amz-Server-Side-Encryption AES256",
		"s3.ssea.name=aws:kms s3.sse.kms.key.id=k": "PUT X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id k",
		"s3.ssea.name=AES256 s3.sse.customer.key=" + key: "HEAD X-Amz-Server-Side-Encryption-Customer-Key " +
			key,
		"s3.acl.canned=bucket-owner-full-control":                            "PUT X-Amz-Acl bucket-owner-full-control",
		"ottla.s3.storage.class=STANDARD_IA":                                 "PUT X-Amz-Storage-Class STANDARD_IA",
		"s3.object.tagging=true s3.object.tagging.key.value.pairs=team:data": "PUT X-Amz-Tagging endOffset=2&recordCount=3&startOffset=0&team=data",
	} {
		r := newRig(t, startFake(t, false))
		fields := strings.Fields(want)
		got := ""
		r.faults(func(req *http.Request) fault {
			if req.Method == fields[0] {
				got = req.Header.Get(fields[1])
			}
			return pass
		})
		r.write(r.open(strings.Fields(settings)...), events(3, 1))
		r.faults(nil)
		if got != fields[2] {
			t.Errorf("%s: got %q, want %s", settings, got, want)
		}
	}
	r := newRig(t, startFake(t, false))
	r.faults(func(req *http.Request) fault {
		if req.Header.Get("X-Amz-Tagging") != "" {
			return denied
		}
		return pass
	})
	_, err := r.put(r.open("s3.object.tagging=true", "s3.object.behavior.on.tagging.error=fail"), events(3, 1))
	r.wantError(err, "AccessDenied")
	s := r.open("s3.object.tagging=true")
	r.write(s, events(3, 1))
	r.wantStarts(0)
	if got := s.env.Host.(*connecttest.Host).Progress().Warnings; len(got) != 1 {
		t.Errorf("got the warnings %q, want one about tags", got)
	}
}

func TestValidation(t *testing.T) {
	r := newRig(t, startFake(t, false))
	r.check(connect.Errors(validate(t.Context(), r.env())))
	for settings, want := range map[string]string{
		"s3.bucket.name=b/prefix":                                      "s3.bucket.name: invalid",
		"aws.secret.access.key=":                                       "aws.secret.access.key: set both",
		"store.url=" + r.config["store.url"] + "/b":                    "store.url: invalid URL",
		"timezone=Mars/Olympus":                                        "timezone: unknown",
		"behavior.on.null.values=write":                                "needs store.kafka.keys",
		"partitioner.class=FieldPartitioner":                           "partition.field.name: ",
		"partitioner.class=TimeBasedPartitioner":                       "partition.duration.ms: ",
		"s3.sse.kms.key.id=k":                                          "needs s3.ssea.name",
		"s3.object.tagging=true s3.object.tagging.key.value.pairs=a:*": "invalid tags",
		"partitioner.class=TimeBasedPartitioner partition.duration.ms=1 path.format=year=YYYY":     `path.format: invalid pattern: "r"`,
		"partitioner.class=TimeBasedPartitioner partition.duration.ms=1 path.format=MMM locale=de": "only in English",
	} {
		r.wantError(connect.Errors(validate(t.Context(), r.env(strings.Fields(settings)...))), want)
	}
	r.faults(func(*http.Request) fault { return denied })
	r.wantError(connect.Errors(validate(t.Context(), r.env())), "s3:ListBucket")
	r.check(connect.Errors(validate(t.Context(), r.env("enable.conditional.writes=false"))))
	r.faults(func(*http.Request) fault { return stalled })
	r.wantError(connect.Errors(validate(t.Context(), r.env("ottla.s3.timeout.ms=20"))), "no progress for 20ms")
}

func TestProxy(t *testing.T) {
	r := newRig(t, startFake(t, false))
	seen := make(chan string, 1)
	proxy := serve(t, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		seen <- req.URL.Scheme + "://" + req.URL.Host + " " + req.Header.Get("Proxy-Authorization")
		fail(w, 404, "NoSuchKey")
	}))
	r.check(connect.Errors(validate(t.Context(),
		r.env("s3.proxy.url="+proxy, "s3.proxy.user=u", "s3.proxy.password=p"))))
	if want := r.config["store.url"] + " Basic dTpw"; len(seen) == 0 || <-seen != want {
		t.Errorf("the proxy did not receive %s", want)
	}
}
