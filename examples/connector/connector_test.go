package main

import (
	"maps"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
)

func TestTheSourceResumesAfterItsOffset(t *testing.T) {
	source := plugins().Connectors[0]
	env := connecttest.Env(t, source.Config, map[string]string{"topic": "orders"})
	first := connecttest.StartSource(t, source, env, nil)
	first.Next()
	second := connecttest.StartSource(t, source, env, first.Stop())
	if id := second.Next().Value.(*connect.Struct).Get("id"); id != int64(2) {
		t.Errorf("the source has resumed with order %v", id)
	}
}

func TestTheSinkReportsRecordsAsPendingUntilTheyAreInTheFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // with a fake clock
		path := filepath.Join(t.TempDir(), "out.jsonl")
		env := connecttest.Env(t, plugins().Connectors[1].Config, map[string]string{"file": path})
		opened, err := openSink(t.Context(), env, &connecttest.SinkTask{})
		if err != nil {
			t.Fatal(err)
		}
		sink := opened.(connect.BufferedSink)
		defer sink.Close()
		flush := func(wantPending map[connect.TopicPartition]int64, wantFile string) {
			t.Helper()
			pending, err := sink.Flush(t.Context())
			text, _ := os.ReadFile(path)
			if err != nil || !maps.Equal(pending, wantPending) || string(text) != wantFile {
				t.Errorf("pending %v, error %v, file %q", pending, err, text)
			}
		}

		records := connecttest.SinkRecords(7,
			connect.Record{Topic: "kept", Value: "a"},
			connect.Record{Topic: "kept", Value: "b"},
			connect.Record{Topic: "moved", Value: "c"},
		)
		if err := sink.Put(t.Context(), records); err != nil {
			t.Fatal(err)
		}
		flush(map[connect.TopicPartition]int64{{Topic: "kept"}: 7, {Topic: "moved"}: 9}, "")
		sink.Revoke([]connect.TopicPartition{{Topic: "moved"}})
		<-time.After(maxDelay)
		flush(nil, "\"a\"\n\"b\"\n")
	})
}
