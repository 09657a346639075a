package sites_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
)

// name is that of the standby in all tests.
const name = "dr"

// A site is a node with all services, in a process of its own.
type site struct {
	*process.Node
	t      *testing.T
	at     testbed.Addresses
	shared string // the directory of the connectors' files and of the warehouse, which both sites see
}

func startSite(t *testing.T, shared string, properties ...string) *site {
	s := &site{t: t, at: testbed.FreeAddresses(t), shared: shared}
	s.Node = process.NewNode(t.TempDir(), s.at.Broker)
	s.Command = append([]string{testbed.Ottla(t), "serve"}, s.at.Flags(t)...)
	worker := testbed.WriteProperties(t, map[string]string{"offset.flush.interval.ms": "200"})
	for _, p := range append([]string{
		"log.dirs=" + s.Data,
		"log.flush.interval.messages=9223372036854775807",
		"offsets.topic.num.partitions=2",
		"transaction.state.log.num.partitions=2",
		"ottla.services.enable=true",
		"ottla.connect.config=" + worker,
		"ottla.connect.allowed.paths=" + shared,
		"ottla.sql.state.dir=" + t.TempDir(),
	}, properties...) {
		s.Command = append(s.Command, "--set", p)
	}
	testbed.StartNodes(t, s.Node)
	s.AwaitListener(t, s.at.Registry)
	return s
}

func (s *site) command(args ...string) *exec.Cmd {
	cmd := exec.Command(s.Command[0], args...)
	cmd.Env = append(os.Environ(), s.at.Env()...)
	return cmd
}

// try returns the standard output of a command. Its error has both outputs.
func (s *site) try(args ...string) (string, error) {
	var warnings bytes.Buffer
	cmd := s.command(args...)
	cmd.Stderr = &warnings
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("ottla %q: %w\n%s%s", args, err, out, &warnings)
	}
	return string(out), err
}

func (s *site) run(args ...string) string {
	s.t.Helper()
	out, err := s.try(args...)
	must(s.t, err)
	return out
}

func (s *site) rest(address string) testbed.REST {
	return testbed.REST{TB: s.t, URL: "http://" + address}
}

// register returns the ID of a schema with one field.
func (s *site) register(subject, field string) (id int, _ error) {
	schema := fmt.Sprintf(`{"type":"record","name":"R","fields":[{"name":%q,"type":"int"}]}`, field)
	var resp struct{ ID int }
	body := map[string]string{"schema": schema}
	err := s.rest(s.at.Registry).Try("POST", "/subjects/"+subject+"/versions", body, &resp)
	return resp.ID, err
}

func (s *site) awaitCheckpoint() {
	s.t.Helper()
	called := time.Now()
	client := testbed.Client(s.t, s.Addr)
	defer client.Close()
	s.Await(s.t, "a checkpoint", func() error {
		status, err := standbyctl.New(client, admin.Options{}).Status(s.t.Context(), name)
		if err == nil && !hasCheckpoint(status, called) {
			err = fmt.Errorf("the status is %+v", status)
		}
		return err
	})
}

func hasCheckpoint(status standbyop.Status, after time.Time) bool {
	return status.Checkpoint != nil && status.Checkpoint.Time.After(after)
}

// awaitParts waits until some parts, given as "KIND NAME", are in a state and have a text in their causes.
func (s *site) awaitParts(state condition.State, cause string, parts ...string) {
	s.t.Helper()
	client := testbed.Client(s.t, s.Addr)
	defer client.Close()
	s.Await(s.t, fmt.Sprintf("%q to be %s", parts, state), func() error {
		cluster, err := admin.New(client, admin.Options{}).InspectCluster(s.t.Context())
		if err != nil {
			return err
		}
		all := cluster.PartList()
		for _, part := range parts {
			if !slices.ContainsFunc(all, func(e condition.Entry) bool {
				return string(e.Kind)+" "+e.Name == part && e.State == state && strings.Contains(e.Cause, cause)
			}) {
				return fmt.Errorf("not %s: %+v", part, all)
			}
		}
		return nil
	})
}

// startWork creates connectors that copy the file "in" to the topic lines and that to the file "out", a view of the
// topic, and its table.
func (s *site) startWork() {
	s.t.Helper()
	connect := s.rest(s.at.Connect)
	connect.Put("in", map[string]string{
		"connector.class": "FileStreamSource", "file": s.path("in"), "topic": "lines",
		"value.converter": "StringConverter",
	})
	connect.Put("out", map[string]string{
		"connector.class": "FileStreamSink", "file": s.path("out"), "topics": "lines",
		"key.converter": "StringConverter", "value.converter": "StringConverter",
	})
	testbed.Consume(s.t, s.Addr, "lines", 1)
	s.run("sql", "CREATE MATERIALIZED VIEW totals AS "+totals)
	s.run("topic", "table", "lines", "--commit-interval", "500ms")
}

const totals = "SELECT k, count(*) AS lines, sum(n) AS total FROM lines GROUP BY k"

// work has the parts of startWork, and services those of a site.
func work() []string {
	return []string{"connector in", "connector out", "view totals", "table default.lines"}
}

func services() []string {
	return []string{"service registry", "service connect", "service sql", "service " + condition.CatalogService}
}

func (s *site) path(file string) string { return filepath.Join(s.shared, file) }

func line(n int) string { return fmt.Sprintf(`{"k":"k%d","n":%d}`+"\n", n%3, n) }

// appendLines adds the lines from first to last to the file "in".
func (s *site) appendLines(first, last int) {
	s.t.Helper()
	f, err := os.OpenFile(s.path("in"), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	must(s.t, err)
	for n := first; n <= last; n++ {
		_, err := f.WriteString(line(n))
		must(s.t, err)
	}
	must(s.t, f.Close())
}

// awaitLines waits until the topic and the sink's file have all lines up to last, and the view and the table equal the
// topic.
func (s *site) awaitLines(last int) {
	s.t.Helper()
	query := func(text string) string {
		out, err := s.try("sql", "-o", "csv", text)
		if err != nil {
			return err.Error()
		}
		_, rows, _ := strings.Cut(strings.TrimSpace(out), "\n")
		return rows
	}
	s.Await(s.t, fmt.Sprint(last, " lines"), func() error {
		if n := query("SELECT count(DISTINCT n) FROM lines"); n != fmt.Sprint(last) {
			return fmt.Errorf("the topic has %s", n)
		}
		out, _ := os.ReadFile(s.path("out"))
		for n := 1; n <= last; n++ {
			if !bytes.Contains(out, []byte(line(n))) {
				return fmt.Errorf("the sink's file lacks line %d", n)
			}
		}
		view := query("SELECT k, lines, total FROM totals ORDER BY k")
		if want := query(totals + " ORDER BY k"); view != want {
			return fmt.Errorf("the view is %q, and its SELECT %q", view, want)
		}
		rows, err := s.tableRows()
		if want := query("SELECT count(*) FROM lines"); err == nil && rows != want {
			err = fmt.Errorf("the table has %s rows, and the topic %s", rows, want)
		}
		return err
	})
}

func (s *site) tableRows() (string, error) {
	var table struct {
		Metadata struct {
			Current   json.Number `json:"current-snapshot-id"`
			Snapshots []struct {
				ID      json.Number `json:"snapshot-id"`
				Summary map[string]string
			}
		}
	}
	err := s.rest(s.at.Iceberg).Try("GET", "/v1/namespaces/default/tables/lines", nil, &table)
	for _, snapshot := range table.Metadata.Snapshots {
		if snapshot.ID == table.Metadata.Current {
			return snapshot.Summary["total-records"], nil
		}
	}
	return "no", err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// mentions checks a text or an error.
func mentions(t *testing.T, got any, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(fmt.Sprint(got), part) {
			t.Errorf("%q is missing from: %v", part, got)
		}
	}
}

func lacks(t *testing.T, got any, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if strings.Contains(fmt.Sprint(got), part) {
			t.Errorf("%q is in: %v", part, got)
		}
	}
}
