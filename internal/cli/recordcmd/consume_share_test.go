package recordcmd

import (
	"errors"
	"io"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
)

type outageError struct{ error }

func (outageError) Temporary() bool { return true }

func TestShareWorkerRejectsNothingWhileTheRegistryIsDown(t *testing.T) {
	for _, c := range []struct {
		err   error
		stops bool
	}{{errors.New("malformed"), false}, {outageError{errors.New("HTTP 503")}, true}} {
		p, err := newRecordPrinter(command.Host{Out: io.Discard, Err: io.Discard}, "t", new(consumeFlags))
		if err != nil {
			t.Fatal(err)
		}
		p.value = coding{kind: "schema", toJSON: func(*kgo.Record, []byte) ([]byte, error) { return nil, c.err }}
		if err := (&shareWorker{printer: p}).process(
			t.Context(), []*kgo.Record{{Value: []byte("x")}},
		); (err != nil) != c.stops {
			t.Errorf("after %q: got %v", c.err, err)
		}
	}
}
