package services_test

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/services"
	"ottla.dev/ottla/ottlatest"
)

func TestProduceReadsParquet(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	run := func(in io.Reader, args string) (output string, code int) {
		var out bytes.Buffer
		code = cli.RunContext(t.Context(), command.Host{
			Args: append(strings.Fields(args), "-b", bootstrap), In: in, Out: &out, Err: &out,
			Services: services.New(func() connect.Plugins { return connect.Plugins{} }),
		})
		return out.String(), code
	}
	type order struct {
		ID   int64
		Scan []byte
	}
	path := filepath.Join(t.TempDir(), "orders.parquet")
	if err := parquet.WriteFile(path, []order{{1<<53 + 1, []byte{0xff}}}); err != nil {
		t.Fatal(err)
	}
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	pipe := func(size int64) io.Reader { return io.NewSectionReader(file, 0, size) }
	for _, c := range []struct {
		in    io.Reader
		flags string
		code  int
		want  string
	}{
		{file, "-i parquet -k {ID}", 0, "the bytes in Scan become base64"},
		{pipe(1 << 20), "-i parquet -k {ID}", 0, "the bytes in Scan become base64"},
		{pipe(100), "-i parquet", 1, "cannot read the input as Parquet"},
		{pipe(1 << 20), "", 1, "--input parquet writes its rows"},
		{pipe(1 << 20), "-i csv", 1, "--input parquet writes its rows"},
	} {
		if got, code := run(c.in, "produce orders "+c.flags); code != c.code || !strings.Contains(got, c.want) {
			t.Errorf("%q: exit code %d, %s", c.flags, code, got)
		}
	}
	want := strings.Repeat(`9007199254740993={"ID":9007199254740993,"Scan":"/w=="}`+"\n", 2)
	if got, _ := run(nil, "consume orders -e -o {key}={value}"); got != want {
		t.Errorf("the topic has\n%s", got)
	}
}
