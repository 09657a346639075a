package cli_test

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/text/finding"
)

// The node of the page starts with the page's properties file.
func TestInstallingPageIsTrue(t *testing.T) {
	r := newReader(t)
	for _, line := range examples(typed(t, "installing.md")) {
		r.run(t, line)
	}
	if got := r.run(t, "ottla topic create orders"); !strings.Contains(got, "3 partitions") {
		t.Errorf("--set has no effect: %s", got)
	}
}

// The tests in release/ run the README's install commands. Those in compat/pipeline compare the outputs
// that the README, the tutorial and the guides show.
func TestReadmeIsTrue(t *testing.T) {
	pageIsTrue(t, inDirectory(typed(t, "../../README.md")), map[string]string{
		"./ottla consume hello --end": "Hello, Kafka\n",
	})
}

// The benchmark examples are run with a short warmup and duration.
func TestBenchPageIsTrue(t *testing.T) {
	page := regexp.MustCompile(`(?m)^ottla bench \w+`).
		ReplaceAllString(typed(t, "bench.md"), "$0 --warmup 100ms --time 300ms")
	pageIsTrue(t, page, map[string]string{
		"ottla bench consume --warmup 100ms --time 300ms orders --connections 6           # read what is there, again and again": "throughput\t",
	})
}

// The node that takes over Kafka's data also serves as the source and the target cluster in the
// page's last section.
func TestFromKafkaPageIsTrue(t *testing.T) {
	page := typed(t, "from-kafka.md")
	r := newReader(t)
	if err := unpackKafka(filepath.Join(r.dir, "kafka")); err != nil {
		t.Fatal(err)
	}
	r.run(t,
		"printf 'process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\nlog.dirs=kafka\n' >server.properties")
	for _, line := range examples(page) {
		r.run(t, strings.NewReplacer("kafka-1:9092", r.addrs[0], "node-1:9092", r.addrs[0]).Replace(line))
	}
	said := "log directory was written by Apache Kafka; taking it over"
	if !strings.Contains(r.log.String(), said) || !strings.Contains(page, said) {
		t.Errorf("%q is not in the node's output, or not on the page:\n%s", said, r.log.String())
	}
}

func TestGroupsPageIsTrue(t *testing.T) {
	pageIsTrue(t, inDirectory(typed(t, "groups.md")), map[string]string{
		"./ottla group describe ledger":                   "group\tledger\tclassic\tEmpty\t-\t1\t97\t0\t1\n",
		"./ottla dump -r ottla-data/__consumer_offsets-*": " OffsetCommit group=ledger topic=payments partition=0: offset=",
		"./ottla group delete ledger":                     "deleted ledger\n",
	})
}

func TestRolesPageIsTrue(t *testing.T) {
	page := inDirectory(typed(t, "roles.md"))
	r := newReader(t)
	r.run(t, "./ottla serve --set super.users=User:ANONYMOUS --set authorizer.class.name="+config.StandardAuthorizer)
	out := r.follow(t, page)
	_, shown, _ := strings.Cut(page, "```text\n")
	shown, _, _ = strings.Cut(shown, "```")
	for _, want := range []string{shown, "role\tanalysts\t1\t2\n", "allowed\tUser:carol"} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is not in what the commands print:\n%s", want, out)
		}
	}
}

func TestRetentionPageIsTrue(t *testing.T) {
	pageIsTrue(t, inDirectory(typed(t, "retention.md")), map[string]string{
		"./ottla config describe topic clicks":                     "retention.ms\t86400000\ttopic\t604800000\n",
		"./ottla consume prices --end -o '{offset} {key} {value}'": "\n2 apple 4\n",
		"./ottla topic delete-records clicks --before latest":      "clicks\t0\t0\n",
		"./ottla topic list --deleted":                             "clicks\t",
		"./ottla topic undelete clicks":                            "undeleted clicks: 1 partition, id ",
		"./ottla topic delete clicks --erase":                      "deleted clicks\nerased clicks\n",
		"./ottla topic delete clicks":                              "deleted clicks\n",
	})
}

// The walk through backup.md loses a node's data and restores it. The page starts and stops the
// node in its prose.
func TestBackupPageIsTrue(t *testing.T) {
	page := inDirectory(typed(t, "backup.md"))
	backup, rest, stopped := strings.Cut(page, "Stop the node with Ctrl-C")
	restore, restored, started := strings.Cut(rest, "Start `ottla serve` again")
	if !stopped || !started {
		t.Fatal("the page does not stop the node and start it again")
	}
	r := newReader(t)
	r.run(t, "./ottla serve")
	r.follow(t, backup)
	r.stop(t)
	listeners := fmt.Sprintf(" --set listeners=PLAINTEXT://%s,CONTROLLER://%s", r.addrs[0], r.addrs[1])
	out := r.follow(t, strings.ReplaceAll(restore, " --execute", listeners+" --execute"))
	r.run(t, "./ottla serve")
	out += r.follow(t, restored)
	for _, want := range []string{"all nodes are prepared", "1000\nBackup", "as orders-restored: "} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is not in what the commands print:\n%s", want, out)
		}
	}
}

// inDirectory makes the commands of a page run the program in the reader's directory instead of an
// installed one.
func inDirectory(page string) string {
	return regexp.MustCompile(`(?m)(^|\| |\$\()ottla `).ReplaceAllString(page, "$1./ottla ")
}

// pageIsTrue runs the examples of a page. want maps some of the commands to text that their output
// must contain. If the page does not start a node itself, pageIsTrue starts one first.
func pageIsTrue(t *testing.T, page string, want map[string]string) {
	t.Helper()
	r := newReader(t)
	lines := examples(page)
	if !slices.Contains(lines, "./ottla serve") {
		r.run(t, "./ottla serve")
	}
	outputs := map[string]string{}
	for _, line := range lines {
		outputs[line] = r.run(t, line)
	}
	for line, want := range want {
		if got, ok := outputs[line]; !ok || !strings.Contains(got, want) {
			t.Errorf("%s (run: %v) printed\n%s\nwithout %q", line, ok, got, want)
		}
	}
}

// typed returns the text of a docs page whose commands are run in a shell.
func typed(t *testing.T, page string) string {
	t.Helper()
	if _, err := exec.LookPath("sh"); err != nil {
		t.Skip("no sh")
	}
	text, err := os.ReadFile(filepath.Join("..", "..", "docs", "users", page))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestCommandLinePageIsTrue runs the examples of command-line.md, one whole code block at a time.
func TestCommandLinePageIsTrue(t *testing.T) {
	page := inDirectory(typed(t, "command-line.md"))
	r := newReader(t)
	r.run(t, "./ottla serve")
	out := r.follow(t, strings.ReplaceAll(page, "localhost:9092", r.addrs[0]))
	for _, want := range []string{
		": 3 apples\n",
		"\nanna\notto\n",
		`"key":"user-1","value":"{\"n\": 1}","headers":[{"key":"source","value":"test"}]}`,
		"\norders has 1 of each\n",
		"\ntest\t" + r.addrs[0],
	} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is not in what the commands print:\n%s", want, out)
		}
	}
}

// All commands in security.md are run. Those for the cluster with certificates use dedicated
// loopback addresses. Those after "With passwords" run against the node of that section, with its
// ports replaced.
func TestSecurityPageIsTrue(t *testing.T) {
	text := inDirectory(typed(t, "security.md"))
	certificates, passwords, ok := strings.Cut(text, "## With passwords")
	if !ok {
		t.Fatal("the page has no section With passwords")
	}
	t.Run("certificates", func(t *testing.T) {
		net := fmt.Sprintf("127.%d.%d.", 1+rand.IntN(250), rand.IntN(250)) // random loopback addresses, so that the page's fixed ports are free
		if runtime.GOOS != "linux" {
			t.Skip("needs loopback addresses other than 127.0.0.1")
		}
		r := newReader(t)
		r.addrs[0] = net + "1:9092"
		out := r.follow(t, strings.ReplaceAll(certificates, "127.0.0.", net))
		if !strings.Contains(out, "created orders: 1 partition, replication factor 3") ||
			!strings.Contains(out, "an order\n") {
			t.Errorf("the commands print\n%s", out)
		}
		if !strings.Contains(r.log.String(), " --command-config tls/admin.properties\n") {
			t.Errorf("no node says how to log in:\n%s", r.log.String())
		}
		r.mustFail(t, "./ottla topic create mine --command-config tls/alice.properties")
		r.mustFail(t, "./ottla topic list --timeout 3s")
	})
	t.Run("passwords", func(t *testing.T) {
		r := newReader(t)
		if runtime.GOOS != "linux" {
			t.Skip("needs loopback addresses other than 127.0.0.1")
		}
		r.addrs[0] = "" // the commands use the profile
		node := fmt.Sprintf("127.%d.%d.1:14000", 1+rand.IntN(250), rand.IntN(250))
		const withoutServices = " --set ottla.services.enable=false --set ottla.console.enable=false" +
			" --set ottla.sql.listener= --set ottla.iceberg.listener=" // this program has none
		passwords = strings.Replace(passwords, "localhost", node+withoutServices, 1)
		out := r.follow(t, passwords)
		if added := r.run(t, "./ottla role add eng bob"); strings.Contains(added, "ottla.acl.groups.enable") {
			t.Errorf("ottla init has not enabled roles: %s", added)
		}
		for _, want := range []string{
			"\nan order\n",
			"denied\tUser:alice\tWRITE\tTOPIC\torders\t",
			"alice\t-\t-\tproducer_byte_rate\t1048576\n",
			"\nrefused\n{",
		} {
			if !strings.Contains(out, want) {
				t.Errorf("%q is not in what the commands print:\n%s", want, out)
			}
		}
		r.mustFail(t, "./ottla topic create mine --command-config alice.properties")
		r.mustFail(t, "./ottla topic list --timeout 3s -b "+node)

		// A lost password is replaced with the cluster's directory or a node's, and with no other cluster's.
		r.run(t, "mv secure/admin.properties lost.properties && ./ottla init secure --reset-password")
		r.run(t, "./ottla user list")
		r.mustFail(t, "./ottla user list --timeout 3s --command-config lost.properties")
		r.run(t, "./ottla init other "+node+" && cp secure/ca.pem other/node-1/")
		r.mustFail(t, "./ottla init other/node-1 --reset-password")
		r.run(t, "./ottla user list && ./ottla init secure/node-1 --reset-password")
		r.run(t, "./ottla user list --command-config admin.properties")
		r.stop(t)
		for _, secret := range []string{"change-me", "wonder land", "saltedpassword", "PRIVATE KEY"} {
			if strings.Contains(r.log.String(), secret) {
				t.Errorf("%q is in the node's output", secret)
			}
		}
	})
}

// The server.properties examples in the docs load without errors or warnings.
func TestPropertiesInDocsAreGood(t *testing.T) {
	env := map[string]string{"OTTLA_NODE": "1", "OTTLA_HOST": "ottla-1"}
	lookup := func(name string) (string, bool) {
		v, ok := env[name]
		return v, ok
	}
	for page, want := range map[string]int{
		"cluster.md": 2, "installing.md": 1,
	} {
		text, err := os.ReadFile(filepath.Join("..", "..", "docs", "users", page))
		if err != nil {
			t.Fatal(err)
		}
		blocks := strings.Split(string(text), "\n```properties\n")[1:]
		if len(blocks) != want {
			t.Errorf("%s has %d blocks of properties, want %d", page, len(blocks), want)
		}
		for _, block := range blocks {
			block, _, _ = strings.Cut(block, "```")
			props, err := config.ParseProperties([]byte(block))
			if err == nil {
				props, err = config.Resolve(props, config.Sources{Env: lookup, ReadFile: os.ReadFile})
			}
			if err != nil {
				t.Errorf("%s: %v\n%s", page, err, block)
				continue
			}
			_, warnings, err := config.Load(props)
			// Ignore warnings about publicly reachable listeners, which the pages also mention.
			warnings = slices.DeleteFunc(warnings, func(w finding.Finding) bool {
				return strings.Contains(w.Subject, "listener")
			})
			if err != nil || len(warnings) > 0 {
				t.Errorf("%s: %v, warnings %v\n%s", page, err, warnings, block)
			}
		}
	}
}

// examples returns the lines that run ottla in a page's untagged code blocks, and the commands that
// write the page's properties files.
func examples(page string) (lines []string) {
	blocks := strings.Split(page, "```")
	for i := 1; i < len(blocks); i += 2 {
		if command, ok := file(blocks[i]); ok {
			lines = append(lines, command)
		}
		if !strings.HasPrefix(blocks[i], "\n") { // the block has a language tag
			continue
		}
		for line := range strings.Lines(blocks[i]) {
			if line = strings.TrimSpace(line); strings.Contains(line, "./ottla ") || strings.HasPrefix(line, "ottla ") {
				lines = append(lines, line)
			}
		}
	}
	return lines
}

// file returns the shell command that writes a properties block to server.properties, or to the
// file that the block names. A later block is appended to the same file.
func file(block string) (command string, ok bool) {
	kind, text, _ := strings.Cut(block, "\n")
	name, ok := strings.CutPrefix(kind, "properties")
	return fmt.Sprintf("cat >>%s.properties <<'end'\n%send", cmp.Or(strings.TrimSpace(name), "server"), text), ok
}

// reader simulates a user who runs the examples of a page.
type reader struct {
	dir   string
	addrs [3]string   // the client, controller and HTTP listeners
	nodes []*exec.Cmd // the running nodes
	log   output      // the combined output of the nodes

	started int // the number of nodes started so far
}

// output is a buffer that several processes can write to concurrently.
type output struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(b)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

func newReader(t *testing.T) *reader {
	t.Helper()
	r := &reader{dir: t.TempDir()}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(self, filepath.Join(r.dir, "ottla")); err != nil {
		t.Skipf("no symbolic links here: %v", err)
	}
	for i := range r.addrs {
		if r.addrs[i], err = free.Free(); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() { r.stop(t) })
	return r
}

func (r *reader) command(line string) *exec.Cmd {
	cmd := exec.Command("sh", "-c", line)
	cmd.Dir = r.dir
	cmd.Env = append(
		os.Environ(),
		"OTTLA_BOOTSTRAP_SERVER="+r.addrs[0],
		"HOME="+r.dir,
		"XDG_CONFIG_HOME="+filepath.Join(r.dir, ".config"),
		"PATH="+r.dir+string(os.PathListSeparator)+os.Getenv("PATH"),
	)
	return cmd
}

// run runs one command line and returns its output. A command that starts a node keeps running
// until the next such command.
func (r *reader) run(t *testing.T, line string) string {
	t.Helper()
	if !strings.HasPrefix(strings.TrimPrefix(line, "./"), "ottla serve") {
		out, err := r.command(line).CombinedOutput()
		if err != nil {
			t.Errorf("%s: %v\n%s", line, err, out)
		}
		return string(out)
	}
	r.stop(t)
	r.serve(t, line+
		fmt.Sprintf(" --set listeners=PLAINTEXT://%s,CONTROLLER://%s --set ottla.http.listener=%s",
			r.addrs[0], r.addrs[1], r.addrs[2]))
	r.ready(t)
	return ""
}

// serve starts a node.
func (r *reader) serve(t *testing.T, line string) {
	t.Helper()
	node := r.command("exec " + line)
	node.Stdout = &r.log
	node.Stderr = &r.log
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	r.nodes = append(r.nodes, node)
	r.started++
}

// ready waits until every started node has printed its ready line.
func (r *reader) ready(t *testing.T) {
	t.Helper()
	wait.For(t, "the nodes to be ready", func() error {
		if log := r.log.String(); strings.Count(log, "\nready after ") < r.started {
			return fmt.Errorf("they printed:\n%s", log)
		}
		return nil
	})
}

// follow runs each untagged code block of a page in its own shell, and returns the combined output.
func (r *reader) follow(t *testing.T, page string) string {
	t.Helper()
	var out strings.Builder
	for i, block := range strings.Split(page, "```") {
		if command, ok := file(block); ok && i%2 == 1 {
			r.run(t, command)
		}
		switch {
		case i%2 == 0 || !strings.HasPrefix(block, "\n") || !strings.Contains(block, "./ottla "):
		case strings.Contains(block, "./ottla serve"):
			for line := range strings.Lines(strings.TrimSpace(block)) {
				if strings.HasPrefix(line, "./ottla serve") {
					r.serve(t, strings.TrimSpace(line))
				} else {
					out.WriteString(r.run(t, line))
				}
			}
			r.ready(t)
		default:
			out.WriteString(r.run(t, "set -e\n"+block))
		}
	}
	return out.String()
}

// mustFail runs a command and checks that it fails.
func (r *reader) mustFail(t *testing.T, line string) {
	t.Helper()
	if out, err := r.command(line).CombinedOutput(); err == nil {
		t.Errorf("%s works:\n%s", line, out)
	}
}

// stop stops the nodes with an interrupt, as Ctrl-C does.
func (r *reader) stop(t *testing.T) {
	t.Helper()
	for _, node := range r.nodes {
		if err := node.Process.Signal(os.Interrupt); err != nil {
			t.Error(err)
		}
	}
	for _, node := range r.nodes {
		slow := time.AfterFunc(time.Minute, func() { _ = node.Process.Kill() })
		err := node.Wait()
		if !slow.Stop() || err != nil {
			t.Errorf("a node did not stop in order: %v\n%s", err, r.log.String())
		}
	}
	r.nodes = nil
}
