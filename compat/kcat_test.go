package compat_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
)

// kcatCan tests kcat's features and records the results for the installed version.
func kcatCan(t *testing.T, b *broker) {
	kcat := testbed.Program(t, "kcat")
	all := libraries()
	l := all[slices.IndexFunc(all, func(l library) bool { return l.clientDriver == nil })]
	if found := versionOfKcat.FindStringSubmatch(output(t, kcat, "-V")); found != nil {
		l.version = found[1] // results for a version that has no row in the client table are ignored
	}
	kcatLines(t, b, kcat)
	if !t.Failed() {
		l.can(records, "yes")
		l.numbers(t, b, "kcat-zstd")
	}
	if d := kcatGroup(t, b, kcat); d != "" {
		t.Errorf("a group: %s", d)
	} else {
		l.can(groups, l.groups)
	}
	l.try(t, admin, nil)
	kcatTransactions(t, b, kcat, l)

	start := time.Now().Add(-time.Hour)
	at := func(i int) string { return fmt.Sprintf("@%d", start.Add(time.Duration(i)*time.Second).UnixMilli()) }
	b.createTopic(t, "kcat-times", 1)
	b.createTopic(t, "kcat-small", 1, "max.message.bytes=1000")
	cl := newClient(t, b.Addr, kgo.DefaultProduceTopic("kcat-times"))
	defer cl.Close()
	for i, value := range []string{"a", "b", "c", "d"} {
		r := &kgo.Record{Value: []byte(value), Timestamp: start.Add(time.Duration(i) * time.Second)}
		if err := cl.ProduceSync(context.Background(), r).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	l.try(t, seek, func() string {
		from := output(t, kcat, "-C", "-q", "-b", b.Addr, "-t", "kcat-times", "-p", "0", "-o", "s"+at(2), "-e")
		between := output(t, kcat, "-C", "-q", "-b", b.Addr, "-t", "kcat-times", "-p", "0", "-o", "s"+at(1), "-o",
			"e"+at(3), "-e")
		return difference(from+between, "c\nd\nb\nc\n")
	})
	l.try(t, refusals, func() string {
		for want, args := range map[string][]string{
			"Broker: Message size too large": {
				"-P", "-t", "kcat-small", "-l", textFile(t, strings.Repeat("x", 5000)+"\n"),
			},
			"Broker: Unknown topic or partition": {"-C", "-t", "kcat-nowhere", "-e"},
			"Broker: Offset out of range": {
				"-C", "-t", "kcat-times", "-p", "0", "-o", "999", "-e", "-X", "auto.offset.reset=error",
			},
		} {
			if _, err := try(kcat, append(args, "-b", b.Addr)...); err == nil || !strings.Contains(err.Error(), want) {
				return fmt.Sprintf("%s: %v", want, err)
			}
		}
		return ""
	})
}

var versionOfKcat = regexp.MustCompile(`(?m)^Version (\S+)`)

func textFile(t *testing.T, text string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "text")
	if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return name
}

// kcatGroup consumes a topic with two members in turn. The second resumes at the first's committed
// offsets.
func kcatGroup(t *testing.T, b *broker, kcat string) string {
	t.Helper()
	sixParts(t, b, "kcat-group")
	member := []string{"-q", "-b", b.Addr, "-X", "auto.offset.reset=earliest", "-f", "%s\n", "-G", "kcat", "kcat-group"}
	first := output(t, kcat, append([]string{"-c", "20"}, member...)...)
	got := strings.Split(first+output(t, kcat, append([]string{"-e"}, member...)...), "\n")
	slices.Sort(got)
	var want strings.Builder
	for i := range 60 {
		fmt.Fprintf(&want, "\nvalue %02d", i)
	}
	return difference(strings.Join(got, "\n"), want.String())
}

// kcatTransactions commits two lines with kcat, and reads them from a topic that also has an
// aborted transaction.
func kcatTransactions(t *testing.T, b *broker, kcat string, l library) {
	t.Helper()
	b.createTopic(t, "kcat-paid", 1)
	read := func(level string) string {
		awaitTransactions(t, b.Addr)
		return output(t, kcat, "-C", "-q", "-b", b.Addr, "-t", "kcat-paid", "-p", "0", "-e",
			"-X", "isolation.level="+level)
	}
	l.try(t, transactions, func() string {
		output(
			t, kcat, "-P", "-b", b.Addr, "-t", "kcat-paid", "-X", "transactional.id=kcat",
			"-l", textFile(t, "one\ntwo\n"),
		)
		return difference(read("read_committed"), "one\ntwo\n")
	})
	cl := newClient(t, b.Addr, kgo.TransactionalID("kcat-rival"), kgo.DefaultProduceTopic("kcat-paid"))
	ctx := context.Background()
	defer cl.Close()
	err := errors.Join(
		cl.BeginTransaction(),
		cl.ProduceSync(ctx, kgo.StringRecord("never")).FirstErr(),
		cl.EndTransaction(ctx, kgo.TryAbort),
	)
	if err != nil {
		t.Fatal(err)
	}
	l.try(t, committed, func() string {
		return difference(read("read_committed")+read("read_uncommitted"), "one\ntwo\none\ntwo\nnever\n")
	})
}

func kcatLines(t *testing.T, b *broker, kcat string) {
	var text strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&text, "line %d %s\n", i, strings.Repeat("x", i%97))
	}
	file := textFile(t, text.String())
	for _, codec := range codecs {
		topic := "kcat-" + codec
		b.createTopic(t, topic, 1)
		output(
			t, kcat, "-P", "-b", b.Addr, "-t", topic, "-p", "0", "-z", codec, "-X", "enable.idempotence=true",
			"-l", file,
		)
		got := output(t, kcat, "-C", "-q", "-b", b.Addr, "-t", topic, "-p", "0", "-o", "beginning", "-e")
		if d := difference(got, text.String()); d != "" {
			t.Errorf("%s, %s", topic, d)
		}
	}
	got := output(t, kcat, "-C", "-q", "-b", b.Addr, "-t", "kcat-zstd", "-p", "0", "-o", "4000", "-c", "2",
		"-f", "%o %S\n")
	want := "4000 33\n4001 34\n"
	if got != want {
		t.Errorf("from the middle: %q, want %q", got, want)
	}
	if got, want := output(
		t, kcat, "-C", "-q", "-b", b.Addr, "-t", "kcat-none", "-p", "0", "-o", "-3", "-e", "-f", "%o\n",
	), "4997\n4998\n4999\n"; got != want {
		t.Errorf("the last three: %q, want %q", got, want)
	}
	if got, want := output(
		t, kcat, "-Q", "-b", b.Addr, "-t", "kcat-none:0:-1",
	), "kcat-none [0] offset 5000\n"; got != want {
		t.Errorf("kcat -Q says %q, want %q", got, want)
	}
	if got := output(t, kcat, "-L", "-b", b.Addr); !strings.Contains(got, `topic "kcat-lz4" with 1 partitions`) ||
		!strings.Contains(got, "broker 1 at "+b.Addr) {
		t.Errorf("kcat -L says %q", got)
	}
	b.createTopic(t, "kcat-keys", 1)
	output(
		t, kcat, "-P", "-b", b.Addr, "-t", "kcat-keys", "-K", ":", "-Z", "-H", "h=v",
		"-l", textFile(t, "a:1\nb:\nc:3\n"),
	)
	if got, want := output(
		t, kcat, "-C", "-q", "-Z", "-b", b.Addr, "-t", "kcat-keys", "-p", "0", "-e", "-f", "%k=%s %h\n",
	), "a=1 h=v\nb=NULL h=v\nc=3 h=v\n"; got != want {
		t.Errorf("keys, nulls and headers: %q, want %q", got, want)
	}
}
