package spec

import (
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
)

func TestUnknownClassSuggestsTheNearest(t *testing.T) {
	all := []connect.Connector{
		{Class: "a.PostgresConnector"}, {Class: "b.S3SinkConnector", Aliases: []string{"c.BucketSink"}},
	}
	for class, want := range map[string]string{
		"a.PostgressConnector": "did you mean a.PostgresConnector?",
		"PostgresConector":     "did you mean a.PostgresConnector?",
		"x.PostgresConnector":  "did you mean a.PostgresConnector?",
		"postgres":             "did you mean a.PostgresConnector?",
		"BuckitSink":           "did you mean c.BucketSink?",
		"GcsSinkConnector":     "are:\n  a.PostgresConnector\n  b.S3SinkConnector",
	} {
		if _, err := FindConnector(all, class); err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", class, err, want)
		}
	}
}
