package controller

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/image"
)

var allFeatures = regexp.MustCompile(`features=\[\{.*?\}\]`)

var rewrite = flag.Bool("rewrite", false, "write the scripts' outputs anew; read the difference before you commit it")

// TestScripts runs testdata/*.txt. A script consists of blocks separated by empty lines:
//
//	# comments
//	command arguments
//	----
//	the response, then the records
//
// The commands are those of world.play. IDs are printed as names: t.foo for a topic ID, b1.2 for
// the second incarnation of broker 1, d1a for a log directory.
func TestScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) { runScript(t, file) })
	}
}

func runScript(t *testing.T, file string) {
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	w := newWorld(Config{Rebalance: 5 * time.Minute, UncleanEvery: 5 * time.Minute, Balance: true, BalanceParallel: 2})
	var out strings.Builder
	for block := range strings.SplitSeq(strings.TrimRight(string(data), "\n")+"\n", "\n\n") {
		command, want, _ := strings.Cut(block, "----\n")
		var got strings.Builder
		for line := range strings.Lines(command) {
			if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
				got.WriteString(w.play(t, line))
			}
		}
		if got.Len() == 0 {
			out.WriteString(strings.TrimRight(command, "\n") + "\n\n")
			continue
		}
		if !*rewrite && strings.TrimRight(want, "\n") != strings.TrimRight(got.String(), "\n") {
			t.Errorf("%s:\n%sgot\n%sexpected\n%s", file, command, got.String(), want)
		}
		fmt.Fprintf(&out, "%s\n----\n%s\n", strings.TrimRight(command, "\n"), got.String())
	}
	w.checkReplay(t)
	if *rewrite {
		if err := os.WriteFile(file, []byte(strings.TrimRight(out.String(), "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// tb is the interface that *testing.T and *rapid.T share.
type tb interface {
	Helper()
	Fatal(...any)
	Fatalf(string, ...any)
	Errorf(string, ...any)
}

// world drives a controller and its image as the quorum would.
type world struct {
	c     *Controller
	img   *image.Image
	now   time.Time
	kraft int16 // level of kraft.version
	rand  *rand.Rand
	log   []record.Metadata
	live  map[int]int // broker → its incarnation number
	// readable names for UUIDs, used in script output
	names map[string]string
}

func newWorld(cfg Config) *world {
	cfg.NodeID = 100
	cfg.ClusterID = "any words"
	cfg.Incarnation = model.UUID{0xcc}
	cfg.Endpoints = []image.Endpoint{{Name: "CONTROLLER", Host: "c", Port: 9093}}
	cfg.Configs.CheckTopic = func(k, v string) error {
		if k == "min.insync.replicas" || k == "cleanup.policy" || k == "unclean.leader.election.enable" ||
			k == "retention.ms" {
			return nil
		}
		return fmt.Errorf("unknown topic config name: %s", k)
	}
	cfg.Configs.List = func(_ int8, k string) (bool, string) { return k == "cleanup.policy", "delete" }
	w := &world{
		c:    New(cfg),
		img:  image.Empty(),
		now:  time.Unix(1000, 0),
		rand: rand.New(rand.NewPCG(1, 2)),
		live: map[int]int{},
		names: map[string]string{
			model.DirUnassigned.String(): "unassigned",
			model.DirLost.String():       "lost",
			model.UUID{0xcc}.String():    "c100",
		},
	}
	return w
}

func (w *world) env() Env {
	return Env{Now: w.now, Image: w.img, Next: w.img.Offset() + 1, KRaft: w.kraft, Rand: w.rand}
}

// commit applies a result as the quorum does.
func (w *world) commit(r Result) error {
	recs := r.Records
	if len(recs) == 0 {
		return nil
	}
	if r.Txn {
		recs = append(append([]record.Metadata{record.NewBeginTransactionRecord()}, recs...),
			record.NewEndTransactionRecord())
	}
	img, delta, err := w.img.Apply(w.img.Offset()+1, 1, recs)
	if err != nil {
		return err
	}
	w.img = img
	w.log = append(w.log, recs...)
	w.c.Replay(delta)
	for t := range img.Topics() {
		w.names[t.ID.String()] = "t." + t.Name
	}
	return nil
}

// checkReplay compares the image with one built by replaying all records at once.
func (w *world) checkReplay(t tb) {
	t.Helper()
	img, _, err := image.Empty().Apply(0, 1, w.log)
	if err != nil {
		t.Fatal(err)
	}
	if a, b := dump(img), dump(w.img); a != b {
		t.Errorf("replay gives\n%s\nlive is\n%s", a, b)
	}
}

func dump(img *image.Image) string {
	var b strings.Builder
	for r := range img.Records() {
		fmt.Fprintln(&b, r)
	}
	return b.String()
}

// args holds a command's positional and key=value arguments.
type args struct {
	words []string
	keys  map[string][]string
}

func parse(line string) (string, args) {
	list := strings.Fields(line)
	a := args{keys: map[string][]string{}}
	for _, word := range list[1:] {
		if k, v, ok := strings.Cut(word, "="); ok {
			a.keys[k] = append(a.keys[k], v)
		} else {
			a.words = append(a.words, word)
		}
	}
	return list[0], a
}

func (a args) has(word string) bool { return slices.Contains(a.words, word) }

func (a args) num(key string, def int64) int64 {
	if v := a.keys[key]; len(v) > 0 {
		n, err := strconv.ParseInt(v[0], 10, 64)
		if err != nil {
			panic(err)
		}
		return n
	}
	return def
}

func (a args) broker() int { return int(must(strconv.Atoi(a.words[0]))) }

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// ints parses "1,2,3".
func ints(s string) (out []int32) {
	for f := range strings.SplitSeq(s, ",") {
		if f != "" {
			out = append(out, int32(must(strconv.Atoi(f))))
		}
	}
	return out
}

// dir returns the ID of a log directory with a name such as "1a".
func (w *world) dir(name string) model.UUID {
	if name == "lost" {
		return model.DirLost
	}
	u := model.UUID{0: 0xdd}
	copy(u[1:], name)
	w.names[u.String()] = "d" + name
	return u
}

// play runs one command and returns its output.
func (w *world) play(t tb, line string) string {
	t.Helper()
	name, a := parse(line)
	var out strings.Builder
	show := func(r Result) {
		r.Records = slices.DeleteFunc(r.Records, isPin)
		if r.Response != nil {
			fmt.Fprintln(&out, respond(r.Response))
		}
		if err := w.commit(r); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		for i, rec := range r.Records {
			if i == 0 && r.Txn {
				out.WriteString("transaction\n")
			}
			fmt.Fprintf(&out, "  %s\n", rec)
		}
	}
	switch name {
	case "activate":
		show(w.c.Activate(w.env()))
	case "sleep":
		w.now = w.now.Add(must(time.ParseDuration(a.words[0])))
	case "tick":
		if w.c.balancer.tasks { // their copies wait for the brokers' reports
			for b := range w.img.Brokers() {
				w.reportDisks(b.ID, balance.Disk{})
			}
		}
		for _, r := range w.c.Tick(w.env()) {
			show(r)
		}
		if out.Len() == 0 {
			out.WriteString("nothing\n")
		}
	case "partition":
		tp := strings.Split(a.words[0], "/")
		topic, _ := w.img.Topic(tp[0])
		p, _ := topic.Partition(int32(must(strconv.Atoi(tp[1]))))
		fmt.Fprintf(&out, "replicas %v isr %v leader %d epoch %d/%d recovery %d elr %v last %v adding %v removing %v\n",
			p.Replicas, p.ISR, p.Leader, p.LeaderEpoch, p.PartitionEpoch, p.RecoveryState, p.ELR, p.LastKnownELR,
			p.Adding, p.Removing)
	default:
		req, requester := w.request(t, name, a)
		r, err := w.c.Handle(w.env(), req, requester)
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		show(r)
	}
	return w.rename(out.String())
}

// isPin reports whether a record pins a partition. Scripts assign replicas only to get a known placement, so
// they drop these records. internal/test/placement tests the pins.
func isPin(r record.Metadata) bool {
	config, ok := r.(*record.ConfigRecord)
	return ok && strings.HasPrefix(config.Name, "ottla.pinned.")
}

func (w *world) rename(s string) string {
	var pairs []string
	for id, name := range w.names {
		pairs = append(pairs, id, name)
	}
	s = strings.NewReplacer(pairs...).Replace(s)
	return allFeatures.ReplaceAllString(s, "features=…") // all brokers register the same features
}

// code returns Kafka's name for an error code.
func code(c int16) string {
	if c == 0 {
		return "NONE"
	}
	return fmt.Sprintf("%d %s", c, kerr.TypedErrorForCode(c).Message)
}

func withMessage(c int16, text *string) string {
	if text == nil || *text == "" {
		return code(c)
	}
	return code(c) + ": " + *text
}

// respond formats a response in one or a few lines.
func respond(resp kmsg.Response) string {
	var b strings.Builder
	switch r := resp.(type) {
	case *kmsg.BrokerRegistrationResponse:
		fmt.Fprintf(&b, "%s epoch %d", code(r.ErrorCode), r.BrokerEpoch)
	case *kmsg.BrokerHeartbeatResponse:
		fmt.Fprintf(&b, "%s caughtUp %t fenced %t shutdown %t",
			code(r.ErrorCode), r.IsCaughtUp, r.IsFenced, r.ShouldShutdown)
		for _, s := range SlowVerdict(r).Slow {
			fmt.Fprintf(&b, " slow %d", s.Broker)
		}
	case *kmsg.UnregisterBrokerResponse:
		b.WriteString(withMessage(r.ErrorCode, r.ErrorMessage))
	case *kmsg.AllocateProducerIDsResponse:
		fmt.Fprintf(&b, "%s from %d, %d", code(r.ErrorCode), r.ProducerIDStart, r.ProducerIDLen)
	case *kmsg.CreateTopicsResponse:
		for _, t := range r.Topics {
			fmt.Fprintf(&b, "%s: %s", t.Topic, withMessage(t.ErrorCode, t.ErrorMessage))
			if t.ErrorCode == 0 {
				fmt.Fprintf(&b, ", partitions %d, rf %d, id %s",
					t.NumPartitions, t.ReplicationFactor, model.UUID(t.TopicID))
			}
			b.WriteString("\n")
		}
	case *kmsg.DeleteTopicsResponse:
		for _, t := range r.Topics {
			name := "?"
			if t.Topic != nil {
				name = *t.Topic
			}
			fmt.Fprintf(&b, "%s: %s\n", name, withMessage(t.ErrorCode, t.ErrorMessage))
		}
	case *kmsg.CreatePartitionsResponse:
		for _, t := range r.Topics {
			fmt.Fprintf(&b, "%s: %s\n", t.Topic, withMessage(t.ErrorCode, t.ErrorMessage))
		}
	case *kmsg.AlterPartitionResponse:
		fmt.Fprintf(&b, "%s\n", code(r.ErrorCode))
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				fmt.Fprintf(&b, "partition %d: %s leader %d epoch %d/%d isr %v recovery %d\n", p.Partition,
					code(p.ErrorCode), p.LeaderID, p.LeaderEpoch, p.PartitionEpoch, p.ISR, p.LeaderRecoveryState)
			}
		}
	case *kmsg.AlterPartitionAssignmentsResponse:
		fmt.Fprintf(&b, "%s\n", withMessage(r.ErrorCode, r.ErrorMessage))
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				fmt.Fprintf(&b, "%s-%d: %s\n", t.Topic, p.Partition, withMessage(p.ErrorCode, p.ErrorMessage))
			}
		}
	case *kmsg.ElectLeadersResponse:
		fmt.Fprintf(&b, "%s\n", code(r.ErrorCode))
		for _, t := range r.Topics {
			fmt.Fprintf(&b, "%s\n", t.Topic)
			for _, p := range t.Partitions {
				fmt.Fprintf(&b, "  %d: %s\n", p.Partition, withMessage(p.ErrorCode, p.ErrorMessage))
			}
		}
	case *kmsg.IncrementalAlterConfigsResponse:
		for _, t := range r.Resources {
			fmt.Fprintf(&b, "%s %q: %s\n", t.ResourceType, t.ResourceName, withMessage(t.ErrorCode, t.ErrorMessage))
		}
	case *kmsg.AlterConfigsResponse:
		for _, t := range r.Resources {
			fmt.Fprintf(&b, "%s %q: %s\n", t.ResourceType, t.ResourceName, withMessage(t.ErrorCode, t.ErrorMessage))
		}
	case *kmsg.AssignReplicasToDirsResponse:
		fmt.Fprintf(&b, "%s\n", code(r.ErrorCode))
		for _, d := range r.Directories {
			for _, t := range d.Topics {
				for _, p := range t.Partitions {
					fmt.Fprintf(&b, "partition %d: %s\n", p.Partition, code(p.ErrorCode))
				}
			}
		}
	default:
		fmt.Fprintf(&b, "%+v", resp)
	}
	return strings.TrimRight(b.String(), "\n")
}
