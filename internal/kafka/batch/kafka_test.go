package batch

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
)

// verdict is a test case for Validate. Each was also run offline through the LogValidator of Apache
// Kafka 4.4.0, whose results are in testdata/kafka-4.4.0-verdicts.txt.
type verdict struct {
	name  string
	rules Rules
	batch Batch
}

func ptr(n int32) *int32 { return &n }

// verdicts returns every test case with every codec.
func verdicts(t *testing.T) []verdict {
	k := []byte("k")
	v := []byte("v")
	three := [][]byte{rec(0, 0, k, v), rec(5, 1, k, v, Header{"h", []byte("x")}), rec(2, 2, k, nil)}
	rules := Rules{Now: 2000, BeforeMax: 1 << 62, AfterMax: 3600000, KeepCodec: true}
	var out []verdict
	add := func(name string, change func(d *draft, r *Rules)) {
		for codec := None; codec < codecCount; codec++ {
			d := newDraft(slices.Clone(three)...)
			r := rules
			d.maxTS = 1005
			d.codec = codec
			change(&d, &r)
			out = append(out, verdict{name: name + "/" + codec.String(), rules: r, batch: d.bytes(t)})
		}
	}
	one := func(name string, record []byte) {
		add(name, func(d *draft, _ *Rules) {
			d.records = [][]byte{record}
			d.maxTS = 1000
		})
	}
	add("valid", func(*draft, *Rules) {})
	add("wrong-max-timestamp", func(d *draft, _ *Rules) { d.maxTS = 77 })
	add("base-offset", func(d *draft, _ *Rules) { d.base = 4 })
	add("no-records", func(d *draft, _ *Rules) { d.records = nil })
	add("no-records-last-0", func(d *draft, _ *Rules) {
		d.records = nil
		d.last = ptr(0)
	})
	add("count-too-high", func(d *draft, _ *Rules) {
		d.count = ptr(4)
		d.last = ptr(3)
	})
	add("count-too-low", func(d *draft, _ *Rules) {
		d.count = ptr(2)
		d.last = ptr(1)
	})
	add("count-not-range", func(d *draft, _ *Rules) { d.last = ptr(5) })
	add("negative-count", func(d *draft, _ *Rules) { d.count = ptr(-3) })
	add("deltas-from-1", func(d *draft, _ *Rules) {
		d.records = [][]byte{rec(0, 1, k, v), rec(0, 2, k, v), rec(0, 3, k, v)}
	})
	add("deltas-equal", func(d *draft, _ *Rules) {
		d.records = [][]byte{rec(0, 0, k, v), rec(0, 0, k, v), rec(0, 0, k, v)}
	})
	add("deltas-negative", func(d *draft, _ *Rules) {
		d.records[0] = rec(0, -9, k, v)
		d.records[1] = rec(5, 1<<30, k, v)
	})
	add("control", func(d *draft, _ *Rules) { d.attributes = bitControl })
	add("transactional", func(d *draft, _ *Rules) {
		d.attributes = bitTransactional
		d.producer = 9
		d.epoch = 0
		d.sequence = 0
	})
	add("transactional-no-producer", func(d *draft, _ *Rules) { d.attributes = bitTransactional })
	add("producer-no-sequence", func(d *draft, _ *Rules) {
		d.producer = 9
		d.epoch = 0
	})
	add("producer-negative-epoch", func(d *draft, _ *Rules) {
		d.producer = 9
		d.sequence = 0
	})
	add("sequence-no-producer", func(d *draft, _ *Rules) { d.sequence = 5 })
	add("append-time-bit", func(d *draft, _ *Rules) { d.attributes = bitLogAppendTime })
	add("append-time-topic", func(_ *draft, r *Rules) { r.LogAppendTime = true })
	add("append-time-topic-odd-timestamps", func(d *draft, r *Rules) {
		r.LogAppendTime = true
		d.baseTS = 1 << 50
	})
	add("horizon-bit", func(d *draft, _ *Rules) { d.attributes = bitHorizon })
	add("horizon-bit-and-wrong-max", func(d *draft, _ *Rules) {
		d.attributes = bitHorizon
		d.maxTS = 77
	})
	add("reserved-bits", func(d *draft, _ *Rules) { d.attributes = 0x4180 - 0x8000 })
	add("reserved-bits-and-wrong-max", func(d *draft, _ *Rules) {
		d.attributes = 0x4180 - 0x8000
		d.maxTS = 77
	})
	add("null-key", func(d *draft, _ *Rules) { d.records[1] = rec(5, 1, nil, v) })
	add("null-key-compacted", func(d *draft, r *Rules) {
		d.records[1] = rec(5, 1, nil, v)
		r.Compacted = true
	})
	add("empty-key-compacted", func(d *draft, r *Rules) {
		d.records[1] = rec(5, 1, []byte{}, v)
		r.Compacted = true
	})
	add("too-old", func(_ *draft, r *Rules) { r.BeforeMax = 997 })
	add("too-new", func(_ *draft, r *Rules) {
		r.Now = 500
		r.AfterMax = 504
	})
	add("too-old-and-null-key", func(d *draft, r *Rules) {
		r.BeforeMax = 997
		r.Compacted = true
		d.records[0] = rec(0, 0, nil, v)
	})
	add("no-timestamps", func(d *draft, r *Rules) {
		d.baseTS = -1
		d.maxTS = -1
		r.BeforeMax = 10
		d.records = [][]byte{rec(0, 0, k, v), rec(0, 1, k, v), rec(0, 2, k, v)}
	})
	add("negative-timestamp", func(d *draft, _ *Rules) { d.baseTS = -500 })
	add("smallest-timestamp", func(d *draft, _ *Rules) { d.baseTS = -1 << 63 })
	add("smallest-timestamp-any-age", func(d *draft, r *Rules) {
		d.baseTS = -1 << 63
		r.BeforeMax = 1<<63 - 1
	})
	add("largest-timestamp", func(d *draft, _ *Rules) { d.baseTS = 1<<63 - 1 - 5 })
	add("decompressed-at-limit", func(d *draft, r *Rules) { r.MaxDecompressed = 12 })
	add("decompressed-above-limit", func(d *draft, r *Rules) { r.MaxDecompressed = 10 })
	add("tail-in-body", func(d *draft, _ *Rules) { d.tail = []byte{1, 2, 3} })
	add("tail-after-body", func(d *draft, _ *Rules) { d.after = []byte{1, 2, 3} })
	add("tail-zeros-after-body", func(d *draft, _ *Rules) { d.after = make([]byte, 9) })
	add("codec-5", func(d *draft, _ *Rules) {
		d.codec = 5
		d.after = []byte{1}
	})
	for _, target := range []string{"uncompressed", "gzip", "snappy", "lz4", "zstd"} {
		add("to-"+target, func(_ *draft, r *Rules) {
			r.KeepCodec = false
			r.Compression, _ = ParseCodec(target)
		})
	}
	add("to-zstd-deltas-txn-append-time", func(d *draft, r *Rules) {
		d.attributes = bitTransactional
		d.producer = 9
		d.epoch = 0
		d.sequence = 0
		d.records[0] = rec(0, 7, k, v)
		r.LogAppendTime = true
		r.KeepCodec = false
		r.Compression = Zstd
	})
	add("to-lz4-base-delta", func(d *draft, r *Rules) {
		d.records[0] = rec(3, 0, k, v)
		r.KeepCodec = false
		r.Compression = LZ4
	})
	add("many-records", func(d *draft, _ *Rules) {
		d.records = nil
		for i := range int32(3000) {
			d.records = append(d.records, rec(int64(i%7), i, k, bytes.Repeat([]byte{byte('a' + i%26)}, int(i%200))))
		}
	})
	add("large-record", func(d *draft, _ *Rules) {
		d.records[1] = rec(5, 1, k, bytes.Repeat([]byte("0123456789"), 30000))
	})
	one("null-value", rec(0, 0, k, nil))
	one("record-attributes", body(byte(0x7f), 0, 0, 1, "k", 1, "v", 0))
	one("key-length-minus-2", body(byte(0), 0, 0, -2, 1, "v", 0))
	one("value-length-minus-2", body(byte(0), 0, 0, 1, "k", -2, 0))
	one("key-too-long", body(byte(0), 0, 0, 9, "k", 1, "v", 0))
	one("key-length-huge", body(byte(0), 0, 0, 1<<31-1, "k", 1, "v", 0))
	one("value-too-long", body(byte(0), 0, 0, 1, "k", 9, "v", 0))
	one("header-count-negative", body(byte(0), 0, 0, 1, "k", 1, "v", -1))
	one("header-count-huge", body(byte(0), 0, 0, 1, "k", 1, "v", 1<<31-1))
	one("header-count-too-high", body(byte(0), 0, 0, 1, "k", 1, "v", 2, 1, "h", 1, "x"))
	one("header-name-null", body(byte(0), 0, 0, 1, "k", 1, "v", 1, -1, 1, "x"))
	one("header-name-not-utf8", body(byte(0), 0, 0, 1, "k", 1, "v", 1, 1, "\xff", 1, "x"))
	one("header-value-null", body(byte(0), 0, 0, 1, "k", 1, "v", 1, 1, "h", -1))
	one("header-value-minus-2", body(byte(0), 0, 0, 1, "k", 1, "v", 1, 1, "h", -2))
	one("header-value-too-long", body(byte(0), 0, 0, 1, "k", 1, "v", 1, 1, "h", 7, "x"))
	one("record-tail", body(byte(0), 0, 0, 1, "k", 1, "v", 0, "tail"))
	add("record-swallows-next", func(d *draft, _ *Rules) {
		next := rec(0, 1, k, v)
		d.records = [][]byte{body(byte(0), 0, 0, 1, "k", 1, "v", 0, next), nil}
	})
	one("record-empty", []byte{0})
	one("record-negative-length", []byte{1})
	one("record-too-short", body(byte(0), 0, 0, 1, "k"))
	one("varint-padded", body(byte(0), 0, []byte{0x80, 0x00}, 1, "k", 1, "v", 0))
	one("varint-5-bytes-overflow", body(byte(0), 0, []byte{0x80, 0x80, 0x80, 0x80, 0x70}, 1, "k", 1, "v", 0))
	one("varint-6-bytes", body(byte(0), 0, []byte{0x80, 0x80, 0x80, 0x80, 0x80, 0x00}, 1, "k", 1, "v", 0))
	one("varlong-10-bytes",
		body(byte(0), []byte{0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x00}, 0, 1, "k", 1, "v", 0))
	one("varlong-11-bytes",
		body(byte(0), []byte{0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x00}, 0, 1, "k", 1, "v", 0))
	one("length-huge", append([]byte{0xfe, 0xff, 0xff, 0xff, 0x0f}, rec(0, 0, k, v)...))
	for codec := Gzip; codec < codecCount; codec++ {
		for _, garbage := range []string{"", "\x00", "garbage, not compressed at all"} {
			d := newDraft()
			d.attributes = int16(codec)
			d.count = ptr(1)
			d.last = ptr(0)
			d.after = []byte(garbage)
			out = append(out, verdict{
				name:  fmt.Sprintf("garbage-%d/%s", len(garbage), codec),
				rules: rules,
				batch: d.bytes(t),
			})
		}
	}
	return out
}

// TestWriteVerdictCases regenerates the input for Kafka's LogValidator, one line per case: "name
// now appendTime before after compacted maxDecompressed codec hex".
func TestWriteVerdictCases(t *testing.T) {
	path := os.Getenv("OTTLA_VERDICT_CASES")
	if path == "" {
		t.Skip("OTTLA_VERDICT_CASES names no file")
	}
	var sb strings.Builder
	for _, v := range verdicts(t) {
		r := v.rules
		codec := v.rules.Compression.String()
		if r.KeepCodec {
			codec = "producer"
		}
		if r.MaxDecompressed == 0 {
			r.MaxDecompressed = 2147483639
		}
		fmt.Fprintln(&sb, v.name, r.Now, r.LogAppendTime, r.BeforeMax, r.AfterMax, r.Compacted, r.MaxDecompressed,
			codec, hex.EncodeToString(v.batch))
	}
	if err := os.WriteFile(path, []byte(sb.String()), 0o600); err != nil {
		t.Fatal(err)
	}
}

// describe returns the result of Validate for a case, in the format of the verdict file.
func describe(c *Codecs, v verdict) string {
	res, err := c.Validate(append(Batch(nil), v.batch...), v.rules)
	var re *RecordErrors
	switch {
	case errors.As(err, &re):
		code := 87
		if errors.Is(err, ErrTimestamp) {
			code = 32
		}
		s := fmt.Sprintf("%d records", code)
		for _, e := range re.Errors {
			s += fmt.Sprint(" ", e.Index)
		}
		return s
	case errors.Is(err, ErrCorrupt):
		return "2"
	case errors.Is(err, ErrInvalid):
		return "87"
	case errors.Is(err, ErrCodec):
		return "76"
	case errors.Is(err, ErrTooLarge):
		return "10"
	case err != nil:
		return err.Error()
	}
	b := res.Batch
	s := fmt.Sprintf("ok max=%d attr=%02x last=%d base=%d maxts=%d count=%d",
		res.MaxTimestamp, uint16(b.Attributes()), b.LastOffsetDelta(), b.BaseTimestamp(), b.MaxTimestamp(), b.Count())
	for r, err := range c.Records(b, 0) {
		if err != nil {
			return s + err.Error()
		}
		if len(s) > 400 {
			return s + ".."
		}
		s += fmt.Sprintf(" [%d,%d,%s,%d", r.Offset, r.Timestamp, word(r.Key), javaHash(word(r.Value)))
		for _, h := range r.Headers {
			s += "," + strings.ToValidUTF8(h.Key, "\ufffd")
		}
		s += "]"
	}
	return s
}

func word(b []byte) string {
	switch {
	case b == nil:
		return "null"
	case len(b) == 0:
		return "empty"
	}
	return hex.EncodeToString(b)
}

func javaHash(s string) int32 {
	var h int32
	for _, c := range []byte(s) {
		h = 31*h + int32(c)
	}
	return h
}

// deviations lists the cases in which Validate differs from Kafka for at least one codec, with the
// prefix of our result and the reason.
var deviations = map[string]struct{ ours, why string }{
	"deltas-from-1":                  {"ok", "Kafka stores wrong offsets, or returns -1 if compressed; we renumber"},
	"deltas-equal":                   {"ok", "as deltas-from-1"},
	"deltas-negative":                {"ok", "as deltas-from-1"},
	"to-zstd-deltas-txn-append-time": {"ok", "as deltas-from-1, in zstd"},
	"transactional-no-producer":      {"87", "Kafka checks this elsewhere"},
	"horizon-bit":                    {"ok", "only compaction may set it; Kafka lets it through"},
	"horizon-bit-and-wrong-max":      {"ok", "as horizon-bit"},
	"to-lz4-base-delta":              {"ok", "Kafka takes the first timestamp for the base; the records' are the same"},
	"codec-5":                        {"76", "Kafka: -1"},
	"tail-after-body": {
		"87", "Kafka ignores bytes after a gzip member or an LZ4 frame; other codecs: -1",
	},
	"tail-zeros-after-body":   {"87", "as tail-after-body"},
	"key-length-minus-2":      {"87", "Kafka reads every negative length as null; other consumers do not"},
	"value-length-minus-2":    {"87", "as key-length-minus-2"},
	"header-value-minus-2":    {"87", "as key-length-minus-2"},
	"varint-5-bytes-overflow": {"87", "Kafka drops the bits above 32"},
	"garbage-0":               {"87", "Kafka: -1"},
	"garbage-1":               {"87", "Kafka: -1"},
	"garbage-30":              {"87", "Kafka: -1"},
}

func readLines(t *testing.T, name string) map[string]string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	lines := map[string]string{}
	for line := range strings.Lines(string(text)) {
		if name, rest, ok := strings.Cut(strings.TrimSpace(line), " "); ok && name != "#" {
			lines[name] = rest
		}
	}
	return lines
}

func TestVerdictsAreKafkas(t *testing.T) {
	kafka := readLines(t, "testdata/kafka-4.4.0-verdicts.txt")
	for _, whole := range []int{wholeRecord, 1} { // covers buffered and streaming parsing of compressed records
		c := NewCodecs()
		c.whole = whole
		differ := map[string]bool{}
		for _, v := range verdicts(t) {
			theirs, ok := kafka[v.name]
			if !ok {
				t.Errorf("%s: no verdict of Kafka; renew the file", v.name)
			}
			ours := describe(c, v)
			if ours == theirs {
				continue
			}
			base, _, _ := strings.Cut(v.name, "/")
			d, known := deviations[base]
			differ[base] = true
			if code, _, _ := strings.Cut(ours, " "); !known || code != d.ours {
				t.Errorf("%s:\nours  %s\nKafka %s", v.name, ours, theirs)
			}
		}
		for name := range deviations {
			if !differ[name] {
				t.Errorf("%s: listed as a deviation but is none", name)
			}
		}
	}
}

// goldenRecords returns the records of the "small" or "large" batches in
// testdata/kafka-clients-4.4.0.txt.
func goldenRecords(kind string) []Record {
	const t0 = 1700000000000
	if kind == "large" {
		var out []Record
		for i := range 40 {
			out = append(out, Record{
				Offset: model.Offset(i), Timestamp: t0 + int64(i),
				Key: fmt.Appendf(nil, "k%d", i), Value: bytes.Repeat([]byte{byte('a' + i%26)}, 5000),
			})
		}
		return out
	}
	return []Record{
		{0, t0, []byte("key"), []byte("value"), []Header{{"trace", []byte("abc")}, {"nothing", nil}}},
		{1, t0 + 7, nil, []byte{}, nil},
		{2, t0 + 3, []byte("gone"), nil, nil},
	}
}

// clone deep-copies a record, whose slices an iteration would reuse.
func clone(r Record) Record {
	r.Key = bytes.Clone(r.Key)
	r.Value = bytes.Clone(r.Value)
	r.Headers = slices.Clone(r.Headers)
	for i := range r.Headers {
		r.Headers[i].Value = bytes.Clone(r.Headers[i].Value)
	}
	return r
}

// collect returns all records of a batch.
func collect(t fataler, c *Codecs, b Batch) []Record {
	t.Helper()
	var out []Record
	for r, err := range c.Records(b, 0) {
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, clone(r))
	}
	return out
}

func TestBatchesOfKafkasClientAreRead(t *testing.T) {
	c := NewCodecs()
	for name, text := range readLines(t, "testdata/kafka-clients-4.4.0.txt") {
		kind, _, _ := strings.Cut(name, "/")
		if kind == "marker" || kind == "empty" {
			continue
		}
		if kind == "txn" {
			kind = "small"
		}
		raw, err := hex.DecodeString(text)
		if err != nil {
			t.Fatal(name, err)
		}
		if n, err := Peek(raw); n != len(raw) || err != nil {
			t.Errorf("%s: Peek gives %d, %v; expected %d", name, n, err, len(raw))
		}
		b := Batch(raw)
		if err := b.Check(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if got, want := collect(t, c, b), goldenRecords(kind); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: records differ:\ngot  %v\nwant %v", name, got, want)
		}
		res, err := c.Validate(bytes.Clone(b), Rules{
			Now:       b.MaxTimestamp(),
			BeforeMax: 1000,
			AfterMax:  1000,
			KeepCodec: true,
		})
		if err != nil || !bytes.Equal(res.Batch, b) {
			t.Errorf("%s: a valid batch does not pass unchanged: %v", name, err)
		}
	}
}

func TestTransactionalBatchOfKafkasClient(t *testing.T) {
	raw, _ := hex.DecodeString(readLines(t, "testdata/kafka-clients-4.4.0.txt")["txn/zstd"])
	b := Batch(raw)
	if !b.Transactional() || b.Control() || b.Codec() != Zstd || b.Producer() != (model.Producer{ID: 4711, Epoch: 3}) {
		t.Errorf("header is misread: %+v attributes %x", b.Producer(), b.Attributes())
	}
	if b.BaseSequence() != 1<<31-2 || b.LastSequence() != 0 {
		t.Errorf("sequences are %d to %d, expected 2147483646 to 0: they wrap around",
			b.BaseSequence(), b.LastSequence())
	}
}

func TestBuilderWritesWhatKafkasClientWrites(t *testing.T) {
	golden := readLines(t, "testdata/kafka-clients-4.4.0.txt")
	b := NewCodecs().NewBuilder(Plain(0, model.NoEpoch))
	for _, r := range goldenRecords("small") {
		b.Add(r.Timestamp, r.Key, r.Value, r.Headers...)
	}
	if got, err := b.Build(); err != nil || hex.EncodeToString(got) != golden["small/uncompressed"] {
		t.Errorf("got  %x (%v)\nwant %s", got, err, golden["small/uncompressed"])
	}
	p := model.Producer{ID: 4711, Epoch: 4}
	for name, commit := range map[string]bool{"marker/commit": true, "marker/abort": false} {
		if got := EndTxnMarker(p, commit, 12, 1700000000000); hex.EncodeToString(got) != golden[name] {
			t.Errorf("%s:\ngot  %x\nwant %s", name, got, golden[name])
		}
	}
	b.Reset(BuilderOptions{
		Base:          100,
		Epoch:         6,
		Producer:      model.Producer{ID: 4711, Epoch: 3},
		Sequence:      9,
		Transactional: true,
	})
	b.SetLastOffset(104)
	b.SetMaxTimestamp(1700000000000)
	if got, err := b.Build(); err != nil || hex.EncodeToString(got) != golden["empty/compacted"] {
		t.Errorf("empty:\ngot  %x (%v)\nwant %s", got, err, golden["empty/compacted"])
	}
}
