package s3

import (
	"fmt"
	"strings"
	"testing"
)

func TestAivensConfig(t *testing.T) {
	r := newRig(t, startFake(t, false))
	r.store("old/my-orders-1-10.jsonl", "3\n")
	r.store("old/my-orders-1-8.jsonl", "1\n2\n")
	r.store("old/notes.txt", "abcde")
	r.store("other/t-0-0.jsonl", "9\n")
	for confluents, aivens := range map[string]string{
		"s3.bucket.name": "aws.s3.bucket.name", "s3.region": "aws.s3.region", "store.url": "aws.s3.endpoint",
	} {
		r.config[aivens] = r.config[confluents]
		delete(r.config, confluents)
	}
	r.config["connector.class"] = aivenClass
	r.config["aws.s3.prefix"] = "ol"
	want := func(want string, settings ...string) {
		t.Helper()
		var got []string
		for _, record := range r.restore([]int{1}, settings...) {
			got = append(got, fmt.Sprint(record.Topic, " ", record.Partition, " ", record.Key, " ", record.Value))
		}
		if text := strings.Join(got, ", "); text != want {
			t.Errorf("got %s, want %s", text, want)
		}
	}
	want("my-orders 1 old/my-orders-1-8.jsonl 1, my-orders 1 old/my-orders-1-8.jsonl 2, "+
		"my-orders 1 old/my-orders-1-10.jsonl 3", "input.format=jsonl")
	want("t 0 old/notes.txt [97 98 99], t 0 old/notes.txt [100 101]",
		`file.name.template=.*\.txt`, "topic=t", "transformer.max.buffer.size=3")

	for setting, message := range map[string]string{
		"file.name.template=.*":               "no topic",
		"file.name.template={{topic}}{{key}}": "unknown placeholder {{key}}",
		"topics.dir=old":                      "only to Confluent's class",
		"connector.class=S3Source":            "only to the class " + aivenClass,
	} {
		_, err := newSource(r.envOf(sourceDef(), setting), nil)
		r.wantError(err, message)
	}
}
