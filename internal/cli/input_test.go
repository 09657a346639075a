package cli_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ottla.dev/ottla"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/data/schema"
	"ottla.dev/ottla/internal/test/wait"
)

func oneNode(t *testing.T, props ...string) *testCluster {
	t.Helper()
	s := &testCluster{t, map[int]*ottla.Node{}}
	s.start(1, props...)
	return s
}

// feed runs a command with the given stdin.
func (s *testCluster) feed(ctx context.Context, in io.Reader, args ...string) (stdout, stderr string, code int) {
	var o, e bytes.Buffer
	code = cli.RunContext(ctx, command.Host{
		Args: append(args, "-b", s.nodes[1].Addr("PLAINTEXT")), In: in, Out: &o, Err: &e,
		Schemas: map[string]command.Schema{"avro": schema.Avro, "protobuf": schema.Protobuf},
	})
	return o.String(), e.String(), code
}

func writeFile(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func openFile(t *testing.T, content string) *os.File {
	t.Helper()
	f, err := os.Open(writeFile(t, "input", content))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

func utf16LE(s string) string {
	var b []byte
	for _, r := range "\ufeff" + s {
		b = append(b, byte(r), byte(r>>8))
	}
	return string(b)
}

func TestProduceReadsInputAsItIsSaved(t *testing.T) {
	t.Parallel()
	s := oneNode(t)
	proto := "protobuf:" +
		writeFile(t, "p.proto", `syntax = "proto3"; message P { int32 n = 1; string code = 2; bool ok = 3; }`)
	avro := "avro:" +
		writeFile(t, "a.avsc", `{"type":"record","name":"A","fields":[{"name":"n","type":["null","int"]},{"name":"code","type":"string"}]}`)
	arrays := "avro:" + writeFile(t, "l.avsc", `{"type":"array","items":{"type":"map","values":"int"}}`)
	for i, c := range []struct {
		flags, in string // flags are separated by |
		want      string // key=value of each record or, if it starts with {, a substring of the -o json output
		stderr    string
		code      int
	}{
		{
			"-i|records",
			`{"ts":1600000000000,"key":"k","payload":"v","headers":["h","1","h",null]}`,
			`{"timestamp":"2020-09-13T12:26:40.000Z","key":"k","value":"v","headers":[{"key":"h","value":"1"},{"key":"h","value":null}]`,
			"",
			0,
		},
		{
			"-i|records",
			`{"key":"k","payload":null,"headers":{"h":"1"}}`,
			`{"key":"k","value":null,"headers":[{"key":"h","value":"1"}]`,
			"",
			0,
		},
		{"-i|records", `{"key":"k","body":"v"}`, "", `a tombstone needs "value": null`, 1},
		{"-i|records", "{\"payload\":\"\xe9\"}", "", "line 1 is not UTF-8", 1},
		{"-s|:|--null|-", "a:1\r\n\r\nb:-\r\n", `{"key":"b","value":null`, "", 0},
		{"", utf16LE("né\r\nb\r\n"), "=né\n=b\n", "byte-order mark of UTF-16", 0},
		{"--encoding|binary", "\xef\xbb\xbfa\r\n\xff\n", "=\xef\xbb\xbfa\r\n=\xff\n", "", 0},
		{"", "\xe9\x00\r\n", "=\xe9\x00\r\n", "bytes are kept unchanged; --encoding", 0},
		{
			`--encoding|windows-1252|--value|{"s": "{line}", "v": {line}}`,
			"a\"\xe9\n7\n",
			`={"s": "a\"é", "v": "a\"é"}` + "\n" + `={"s": "7", "v": 7}` + "\n",
			"",
			0,
		},
		{"-i|csv", "a,b\n1,\xe9\n", "", "line 2 is not UTF-8; --encoding", 1},
		{`--value|[{line}] {a b}`, "x\"\n", "=[x\"] {a b}\n", "", 0},
		{"-i|csv|-k|{Part No.}-{größe}", "Part No.;Größe\n5;2\n", `5-2={"Part No.":5,"Größe":2}` + "\n", "", 0},
		{"-i|csv|-k|{Part Nr}", "Part No\n5\n", "", "unknown field {Part Nr}; available fields: Part No", 1},
		{
			`-i|csv|--value|{"z": {z}, "n": {n}}`,
			"z,n\n10115,\n00501,1\n",
			`={"z": "10115", "n": null}` + "\n" + `={"z": "00501", "n": 1}` + "\n",
			"",
			0,
		},
		{"-i|csv|-k|{b}", "a,b ,c\n x ,y ,z\n", `y ={"a":" x ","b ":"y ","c":"z"}` + "\n", "", 0},
		{"-i|csv|--trim-spaces", "a,b\n x ,y \n", `={"a":"x","b":"y"}` + "\n", "", 0},
		{"-i|csv|-k|{k}|--value|{v}", "k,v\nTRUE, 5\nFalse,6\n", "TRUE= 5\nFalse=6\n", "", 0},
		{"-i|csv|-k|{k}|--value|{v}|--decimal-mark|,|--column-type|k=number", "k;v\n007;1,5\n", "7=1.5\n", "", 0},
		{"-i|csv|-k|{n}|--value-as|" + avro, "n,code\n007,a\n", `007={"n":7,"code":"a"}` + "\n", "", 0},
		{
			`-i|csv|--value|{"l": [{a}, {b}]}`, "a,b\nx,\ny,2\n",
			`={"l": ["x", null]}` + "\n" + `={"l": ["y", 2]}` + "\n", "", 0,
		},
		{
			`--value|{"l": [{line}]}`, "1,2\n\nx\n",
			`={"l": [1,2]}` + "\n" + `={"l": []}` + "\n" + `={"l": ["x"]}` + "\n", "", 0,
		},
		{"-i|csv|--column-type|z=text", "z,n\n10115,1\n", `={"z":"10115","n":1}` + "\n", "", 0},
		{"-i|csv|-k|{k}|--value|{v}|--null|", "k,v\na,x\nb,\n", `{"key":"a","value":"x"`, "", 0},
		{
			"-i|csv|--value-as|" + proto,
			"n,code,ok\n007,10115,TRUE\n,true,\n",
			`={"n":7,"code":"10115","ok":true}` + "\n" + `={"n":0,"code":"true","ok":false}` + "\n",
			"",
			0,
		},
		{"-i|csv|--value-as|" + avro, "N,Code\n,1.50\n", `={"n":null,"code":"1.50"}` + "\n", "", 0},
		{
			"-i|json|-k|{a.b.c}", `[{"a.b":{"c":1}},{"a":{"b.c":2}}]`,
			`1={"a.b":{"c":1}}` + "\n" + `2={"a":{"b.c":2}}` + "\n", "", 0,
		},
		{"-i|json|--value-as|" + arrays, `[{"a":1}]`, `=[{"a":1}]` + "\n", "", 0},
		{"-i|json|-k|{a}", "[{\"a\":1}]\n[{\"a\":2}]\n", "", "the value is an array", 1},
	} {
		topic := fmt.Sprint("t", i)
		s.want("topic create "+topic, 0, "created.*", "")
		args := []string{"produce", topic}
		read := []string{"consume", topic, "-e", "-o", "{key}={value}"}
		if c.flags != "" {
			args = append(args, strings.Split(c.flags, "|")...)
		}
		if _, as, ok := strings.Cut(c.flags, "--value-as|"); ok {
			read = append(read, "--value-as", as)
		}
		part, partial := strings.CutPrefix(c.want, "{")
		if partial {
			read[4] = "json"
		}
		_, stderr, code := s.feed(t.Context(), openFile(t, c.in), args...)
		got, _, _ := s.feed(t.Context(), nil, read...)
		if got != c.want && (!partial || !strings.Contains(got, part)) || code != c.code ||
			!strings.Contains(stderr, c.stderr) || c.stderr == "" && stderr != "" {
			t.Errorf("%s <%q: exit code %d, %q, wrote\n%s\nwant\n%s", c.flags, c.in, code, stderr, got, c.want)
		}
	}
}

func TestProduceFollowsTheSizeLimitOfTheTopic(t *testing.T) {
	t.Parallel()
	s := oneNode(t)
	s.want("topic create large -c max.message.bytes=4000000", 0, "created.*", "")
	s.want("topic create small -c max.message.bytes=2000", 0, "created.*", "")
	s.want("topic create tiny -c max.message.bytes=2000", 0, "created.*", "")
	x := func(n int) string { return strings.Repeat("x", n) + "\n" }
	for _, c := range []struct{ args, in, stderr string }{
		{"large", "a\n" + x(3_000_000) + "b\n", ""},
		{"default", x(1_040_000), ""},
		{"compressed -z zstd", x(3_000_000), ""},
		{"small", strings.Repeat(x(100), 200), ""},
		{"unacknowledged --acks 0", x(1_100_000), "max.message.bytes=1048588"},
		{"unordered --acks 0 -z zstd", "a\n" + x(3_000_000), "could overtake earlier records; use --acks 1"},
		{"tiny --acks 0 -z zstd", "a\n" + x(5000) + "b\n", ""},
	} {
		args := strings.Fields(c.args)
		_, stderr, code := s.feed(t.Context(), strings.NewReader(c.in), append([]string{"produce"}, args...)...)
		if (code == 0) != (c.stderr == "") || !strings.Contains(stderr, c.stderr) {
			t.Errorf("%s: exit code %d, %s", c.args, code, stderr)
		}
		if got, _, _ := s.run("consume -e " + args[0]); code == 0 && got != c.in {
			t.Errorf("%s: %d bytes came back, want %d in order", c.args, len(got), len(c.in))
		}
	}
}

func TestLargeRecordsKeepTheirOrderWithoutAcks(t *testing.T) {
	t.Parallel()
	s := oneNode(t)
	s.want("topic create t -c max.message.bytes=4000000", 0, "created.*", "")
	in := strings.Repeat(strings.Repeat(strings.Repeat("s", 999)+"\n", 3000)+strings.Repeat("L", 1_100_000)+"\n", 2)
	if _, stderr, code := s.feed(t.Context(), strings.NewReader(in), "produce", "t", "--acks", "0"); code != 0 {
		t.Fatal(stderr)
	}
	got := ""
	wait.Until(t, "all records", func() bool {
		got, _, _ = s.run("consume -e t")
		return len(got) >= len(in)
	})
	if got != in {
		t.Errorf("%d of %d bytes came back; the first large record is at byte %d, want %d",
			len(got), len(in), strings.Index(got, "L"), strings.Index(in, "L"))
	}
}

// interrupting is an endless reader that interrupts the command after a number of reads.
type interrupting struct {
	reads     int
	interrupt func()
}

func (r *interrupting) Read(p []byte) (int, error) {
	if r.reads--; r.reads == 0 {
		r.interrupt()
	}
	return copy(p, strings.Repeat("record\n", 5000)), nil
}

func TestAnInterruptedProduceCountsWhatItWrote(t *testing.T) {
	t.Parallel()
	s := oneNode(t)
	s.want("topic create t", 0, "created.*", "")
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	_, stderr, _ := s.feed(ctx, &interrupting{20, interrupt}, "produce", "t")
	written := 0
	unknown := 0
	for pattern, n := range map[string]*int{
		`(\d+) records were written`: &written, `(\d+) records? w\w+ not acknowledged`: &unknown,
	} {
		if m := regexp.MustCompile(pattern).FindStringSubmatch(stderr); m != nil {
			_, _ = fmt.Sscan(m[1], n)
		}
	}
	got, _, _ := s.run("consume t -e")
	if n := strings.Count(got, "\n"); n == 0 || n < written || n > written+unknown {
		t.Errorf("the topic has %d records, and produce printed: %s", n, stderr)
	}
}

// Each file names the node's own address, so nothing connects to the default one.
func TestClientPropertiesAsTheyAreSaved(t *testing.T) {
	t.Parallel()
	s := oneNode(t)
	s.want("topic create here", 0, "created.*", "")
	addr := s.nodes[1].Addr("PLAINTEXT")
	for _, c := range []struct{ file, stderr string }{
		{
			"bootstrap.servers=PLAINTEXT://" + addr + " , " + addr + "\nsecurity.protocol=plaintext \t\nlinger.ms=5\n",
			"",
		},
		{
			"bootstrap.servers=" + addr + "\nsecurity_protocol=SSL\n",
			`unknown property "security_protocol" is ignored; did you mean security.protocol?`,
		},
	} {
		var stdout, stderr bytes.Buffer
		cli.RunContext(t.Context(), command.Host{
			Args: []string{"topic", "list", "--command-config", writeFile(t, "c.properties", c.file)},
			Out:  &stdout,
			Err:  &stderr,
		})
		if !strings.HasPrefix(stdout.String(), "here\t") || !strings.Contains(stderr.String(), c.stderr) ||
			c.stderr == "" && stderr.Len() > 0 {
			t.Errorf("%q: %s%s", c.file, &stdout, &stderr)
		}
	}
}
