package released_test

import (
	"bytes"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/test/testbed"
)

// sql1Data has queries that use every clause, operator and function of the released SQL language. A line
// that starts with queryPrefix is a query, and the lines after it are what the released program printed.
const (
	sql1Data    = "testdata/sql1.txt"
	queryPrefix = "> "
)

func TestSQL1GivesTheSameResults(t *testing.T) {
	got := answerQueries(t, func(args []string) string {
		var out bytes.Buffer
		host := newHost()
		host.Args = args
		// The changelog's upgrade steps for a division of fields without a type, and for an order of mixed kinds.
		query := strings.NewReplacer("total / 50", "div(total, 50)", "total / 30", "div(total, 30)",
			"ORDER BY n NULLS FIRST", "ORDER BY n::numeric NULLS FIRST").Replace(args[len(args)-1])
		host.Args[len(args)-1] = query
		// These were NULL, and are errors now. The topic odd has mixed kinds, and a record that is no JSON.
		failing := []string{"1 / 0", "'x'::integer", "unnest(o.tags)", "n::numeric NULLS FIRST"}
		if slices.ContainsFunc(failing, func(part string) bool { return strings.Contains(query, part) }) {
			host.Args = append(host.Args, "--null-on-error")
		}
		host.Out = &out
		host.Err = t.Output()
		if code := cli.RunContext(t.Context(), host); code != 0 {
			t.Errorf("ottla %q: exit code %d", args, code)
		}
		return out.String()
	})
	// A decimal literal is a numeric, as in PostgreSQL. The released program took it for a double, and so rounded
	// 2.5 down. It also did not compare the text "20" with a number, and sorted it before all numbers.
	const fraction = `{"n":1.5,"compared":false,"converted":false}` + "\n"
	corrected := strings.NewReplacer(
		`"round":2,`, `"round":3,`,
		`{"n":"20","compared":null,"converted":true}`+"\n"+fraction,
		fraction+`{"n":"20","compared":true,"converted":true}`+"\n",
		`{"a":12,"b":2,`, `{"a":12,"b":3,`,
		`\"half\":\"double\"`, `\"half\":\"numeric~16\"`,
	)
	want := splitQueries(t)
	for i := range want {
		if got[i] != corrected.Replace(want[i]) {
			t.Errorf("the result has changed from\n%sto\n%s", want[i], got[i])
		}
	}
}

// TestRegenerateSQL1 has the released program answer the queries in sql1Data, including added ones:
//
//	go test ./internal/test/released -run TestRegenerateSQL1 -regenerate
func TestRegenerateSQL1(t *testing.T) {
	onlyToRegenerate(t)
	exe := testbed.OttlaAt(t, "0.2.0")
	answers := answerQueries(t, func(args []string) string {
		cmd := exec.Command(exe, args...)
		cmd.Stderr = t.Output()
		out, err := cmd.Output()
		if err != nil {
			t.Errorf("ottla %q: %v", args, err)
		}
		return string(out)
	})
	writeFile(t, sql1Data, strings.Join(answers, ""))
}

// splitQueries returns each query of sql1Data with its result.
func splitQueries(t *testing.T) (entries []string) {
	for _, line := range readLines(t, sql1Data) {
		if strings.HasPrefix(line, queryPrefix) {
			entries = append(entries, "")
		}
		entries[len(entries)-1] += line + "\n"
	}
	return entries
}

// answerQueries is like splitQueries, but the results are those that run prints. The queries read the
// records of shopInput, and the topic odd.
func answerQueries(t *testing.T, run func(args []string) string) (entries []string) {
	addr, c := newCluster(t)
	keep := map[string]*string{"retention.ms": new("-1")} // the records have old timestamps
	_, err := c.adm.CreateTopics(c.ctx, 1, 1, keep, "orders", "payments", "customers", "odd", "copies")
	check(t, err)
	odd := []*kgo.Record{
		{
			Topic:   "odd",
			Key:     []byte(`{"id": 7}`),
			Value:   []byte(`{"n": 1.5, "Mixed Case": true, "addr": {"city": "Oslo"}, "tags": ["a", "b"]}`),
			Headers: []kgo.RecordHeader{{Key: "h", Value: []byte("v")}},
		},
		{Topic: "odd", Key: []byte{0xff}, Value: []byte(`{"n": 18446744073709551615, "tags": []}`)},
		{Topic: "odd", Value: []byte(`{"n": "20"}`)},
		{Topic: "odd", Value: []byte("not JSON")},
		{Topic: "odd", Key: []byte("tombstone")},
	}
	first, second, last := shopInput(t)
	check(t, c.kgo.ProduceSync(c.ctx, slices.Concat(first, second, last, odd)...).FirstErr())

	for _, entry := range splitQueries(t) {
		line, _, _ := strings.Cut(entry, "\n")
		query := strings.TrimPrefix(line, queryPrefix)
		entries = append(entries, line+"\n"+run([]string{"sql", "-b", addr, "-o", "json", query}))
	}
	return entries
}
