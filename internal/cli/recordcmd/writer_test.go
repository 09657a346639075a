package recordcmd

import (
	"bytes"
	"reflect"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
)

func TestProduceReadsSavedRecordsBackUnchanged(t *testing.T) {
	at := time.UnixMilli(1_700_000_000_123).UTC()
	want := []*kgo.Record{
		{Key: []byte{0xff, 0}, Value: []byte(`{"hex":"00"}`), Timestamp: at},
		{Key: []byte{}, Timestamp: at, Headers: []kgo.RecordHeader{{Key: "h"}, {Key: "h", Value: []byte{0x80}}}},
		{Topic: "orders", Partition: 2, Value: []byte("two\nlines "), Timestamp: time.UnixMilli(-1)},
	}
	var saved bytes.Buffer
	writer := NewWriter(&saved)
	for _, r := range want {
		if err := writer.Write(r); err != nil {
			t.Fatal(err)
		}
	}
	if err := writer.Finish(); err != nil {
		t.Fatal(err)
	}
	next, err := newInput(command.Host{In: &saved}, inputFlags{input: "records"})
	if err != nil {
		t.Fatal(err)
	}
	want[2].Timestamp = time.Time{} // the producer sets one
	for _, w := range want {
		if got, err := next(); err != nil || !reflect.DeepEqual(got, w) {
			t.Errorf("got %+v, %v; want %+v", got, err, w)
		}
	}
}
