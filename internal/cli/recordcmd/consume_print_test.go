package recordcmd

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
)

func TestConsumeSuggestsTheRegistryOnceOnATerminal(t *testing.T) {
	const (
		avro = "\x00\x00\x00\x00\x07\x02a"
		long = "\x00\x00\x00\x00\x00\x00\x00\x07"
	)
	for _, c := range []struct {
		out           io.Writer
		value, header string
		hints         int
	}{
		{output.OpenScreen(io.Discard), avro, "", 1},
		{output.OpenScreen(io.Discard), "\xce\x49", "__value_schema_id", 1},
		{output.OpenScreen(io.Discard), long, "", 0},
		{new(bytes.Buffer), avro, "", 0},
	} {
		var errs strings.Builder
		p, err := newRecordPrinter(command.Host{Out: c.out, Err: &errs, Services: struct{ command.Services }{}}, "t",
			new(consumeFlags))
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			r := &kgo.Record{Value: []byte(c.value), Headers: []kgo.RecordHeader{{Key: c.header}}}
			if err := p.print(r); err != nil {
				t.Fatal(err)
			}
		}
		if got := strings.Count(errs.String(), "--value-as registry"); got != c.hints {
			t.Errorf("%T, %q: %d hints, want %d", c.out, c.value, got, c.hints)
		}
	}
}
