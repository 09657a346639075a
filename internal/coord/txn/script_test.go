package txn

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
)

var rewrite = flag.Bool("rewrite", false, "write the scripts' outputs anew; read the difference before you commit it")

// TestScripts runs testdata/*.txt. Each file consists of blocks of this form, separated by empty
// lines:
//
//	# comments
//	command id arguments
//	----
//	expected responses, records and markers to write
//
// harness.play defines the commands. A request uses the producer ID and epoch last returned for its
// transactional ID, unless pid=… or epoch=… overrides them; epoch=-1 and epoch=+1 are relative.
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
	w := newHarness(t)
	var out strings.Builder
	for block := range strings.SplitSeq(strings.TrimRight(string(data), "\n"), "\n\n") {
		command, want, _ := strings.Cut(block+"\n", "----\n")
		for line := range strings.Lines(command) {
			if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
				w.play(line)
				w.check()
			}
		}
		got := w.out.String()
		w.out.Reset()
		fmt.Fprintf(&out, "%s\n----\n%s\n", strings.TrimRight(command, "\n"), got)
		if !*rewrite && strings.TrimRight(want, "\n") != strings.TrimRight(got, "\n") {
			t.Errorf("%s:\n%sgot\n%sexpected\n%s", file, command, got, want)
		}
	}
	if *rewrite {
		if err := os.WriteFile(file, []byte(strings.TrimRight(out.String(), "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// args holds a command's transactional ID, positional arguments and key=value arguments.
type args struct {
	id    string
	words []string
	keys  map[string]string
}

func (a args) num(key string, def int) int {
	if v, ok := a.keys[key]; ok {
		return must(strconv.Atoi(v))
	}
	return def
}

func (a args) ms(key, def string) int32 {
	if v, ok := a.keys[key]; ok {
		def = v
	}
	return int32(must(time.ParseDuration(def)).Milliseconds())
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// by returns the producer ID and epoch to send in a request.
func (w *harness) by(a args) model.Producer {
	p := w.producers[a.id]
	p.ID = int64(a.num("pid", int(p.ID)))
	if e, ok := a.keys["epoch"]; ok {
		n := int16(must(strconv.Atoi(e)))
		if e[0] == '+' || e[0] == '-' {
			n += p.Epoch
		}
		p.Epoch = n
	}
	return p
}

// play runs one command.
func (w *harness) play(line string) {
	f := strings.Fields(line)
	a := args{keys: map[string]string{}}
	for _, word := range f[1:] {
		k, v, ok := strings.Cut(word, "=")
		switch {
		case ok:
			a.keys[k] = v
		case a.id == "":
			a.id = word
		default:
			a.words = append(a.words, word)
		}
	}
	switch f[0] {
	case "init":
		w.playInit(a)
	case "add", "verify":
		w.playAdd(a, f[0] == "verify")
	case "commit", "abort":
		w.playEnd(a, f[0] == "commit")
	case "few": // few yes|no: whether too few replicas are in sync
		w.few = a.id == "yes"
	case "marked": // marked [n=N]: report markers for N partitions of the oldest effect
		w.mark(0, a.num("n", 1<<20))
	case "late": // late pid= epoch= t/0 …: report markers of an earlier transaction
		w.do(0, func(int64) kmsg.Request {
			return &MarkersWritten{TransactionalID: a.id, Producer: w.by(a), Partitions: partitions(a.words)}
		})
	case "describe":
		w.playDescribe(a)
	case "list":
		w.playList(a)
	case "sleep":
		w.advance(must(time.ParseDuration(a.id)))
	case "reload":
		w.load()
	case "lose": // lose N: reload without the last N records
		w.log = w.log[:len(w.log)-must(strconv.Atoi(a.id))]
		w.lossEnd = model.Offset(len(w.log))
		w.load()
	case "level": // level N: set the cluster's transaction.version
		w.level(int16(must(strconv.Atoi(a.id))))
	case "epoch": // epoch ID N: set the producer epoch directly
		t := *w.m.all[a.id]
		t.epoch = int16(must(strconv.Atoi(a.words[0])))
		op := w.m.begin(w.env(), a.id)
		op.write(t.producer, &t)
		w.producers[a.id] = t.by()
		w.take(op.Result)
	default:
		w.t.Fatalf("no command %s", f[0])
	}
}

// The command "init ID [known] [timeout=60s] [v=5]" sends InitProducerId. With known, it includes
// the current producer ID and epoch.
func (w *harness) playInit(a args) {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID = &a.id
	req.TransactionTimeoutMillis = a.ms("timeout", "60s")
	if len(a.words) > 0 || a.keys["pid"] != "" {
		by := w.by(a)
		req.ProducerID = by.ID
		req.ProducerEpoch = by.Epoch
	}
	r := w.do(int16(a.num("v", 5)), func(fresh int64) kmsg.Request {
		return &Init{req, fresh}
	}).(*kmsg.InitProducerIDResponse)
	by := model.Producer{ID: r.ProducerID, Epoch: r.ProducerEpoch}
	fmt.Fprintf(&w.out, "%s init: %s %s\n", a.id, code(r.ErrorCode), producer(by))
	if r.ErrorCode == 0 {
		w.producers[a.id] = by
	}
}

func partitions(words []string) (out []model.TopicPartition) {
	for _, word := range words {
		topic, n, _ := strings.Cut(word, "/")
		out = append(out, model.TopicPartition{Topic: topic, Partition: int32(must(strconv.Atoi(n)))})
	}
	return out
}

// The command "add ID t/0 … [v=5]" sends AddPartitionsToTxn. "verify" sends it with VerifyOnly.
func (w *harness) playAdd(a args, verify bool) {
	by := w.by(a)
	version := int16(a.num("v", 5))
	req := addRequest(version, a.id, by, verify, partitions(a.words))
	resp := w.do(version, func(int64) kmsg.Request { return req }).(*kmsg.AddPartitionsToTxnResponse)
	fmt.Fprintf(&w.out, "%s added:", a.id)
	for _, c := range addCodes(resp) {
		fmt.Fprintf(&w.out, " %s", code(c))
	}
	w.out.WriteString("\n")
}

func addRequest(
	version int16, id string, by model.Producer, verify bool, list []model.TopicPartition,
) *kmsg.AddPartitionsToTxnRequest {
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	if version < addPartitionsByBrokers {
		req.TransactionalID = id
		req.ProducerID = by.ID
		req.ProducerEpoch = by.Epoch
		for _, p := range list {
			req.Topics = append(req.Topics, kmsg.AddPartitionsToTxnRequestTopic{
				Topic:      p.Topic,
				Partitions: []int32{p.Partition},
			})
		}
		return req
	}
	one := kmsg.NewAddPartitionsToTxnRequestTransaction()
	one.TransactionalID = id
	one.ProducerID = by.ID
	one.ProducerEpoch = by.Epoch
	one.VerifyOnly = verify
	for _, p := range list {
		one.Topics = append(one.Topics,
			kmsg.AddPartitionsToTxnRequestTransactionTopic{Topic: p.Topic, Partitions: []int32{p.Partition}})
	}
	req.Transactions = append(req.Transactions, one)
	return req
}

func addCodes(r *kmsg.AddPartitionsToTxnResponse) (codes []int16) {
	for _, t := range r.Topics {
		for _, p := range t.Partitions {
			codes = append(codes, p.ErrorCode)
		}
	}
	for _, one := range r.Transactions {
		for _, t := range one.Topics {
			for _, p := range t.Partitions {
				codes = append(codes, p.ErrorCode)
			}
		}
	}
	return codes
}

// The commands "commit ID [v=5]" and "abort ID [v=5]" send EndTxn.
func (w *harness) playEnd(a args, commit bool) {
	by := w.by(a)
	version := int16(a.num("v", 5))
	req := kmsg.NewPtrEndTxnRequest()
	req.TransactionalID = a.id
	req.ProducerID = by.ID
	req.ProducerEpoch = by.Epoch
	req.Commit = commit
	r := w.do(version, func(fresh int64) kmsg.Request { return &End{req, fresh} }).(*kmsg.EndTxnResponse)
	fmt.Fprintf(&w.out, "%s ended: %s", a.id, code(r.ErrorCode))
	if version >= endBumps {
		got := model.Producer{ID: r.ProducerID, Epoch: r.ProducerEpoch}
		fmt.Fprintf(&w.out, " %s", producer(got))
		if r.ErrorCode == 0 {
			w.producers[a.id] = got
		}
	}
	w.out.WriteString("\n")
}

func (w *harness) playDescribe(a args) {
	req := kmsg.NewPtrDescribeTransactionsRequest()
	req.TransactionalIDs = []string{a.id}
	r := w.do(0, func(int64) kmsg.Request { return req }).(*kmsg.DescribeTransactionsResponse).TransactionStates[0]
	fmt.Fprintf(&w.out, "%s described: %s %s %s timeout=%dms started=%d", r.TransactionalID, code(r.ErrorCode), r.State,
		producer(model.Producer{ID: r.ProducerID, Epoch: r.ProducerEpoch}), r.TimeoutMillis, r.StartTimestamp)
	for _, t := range r.Topics {
		fmt.Fprintf(&w.out, " %s%v", t.Topic, t.Partitions)
	}
	w.out.WriteString("\n")
}

// The command "list [state=…] [pid=…] [longer=…]" sends ListTransactions.
func (w *harness) playList(a args) {
	req := kmsg.NewPtrListTransactionsRequest()
	l := &List{ListTransactionsRequest: req}
	if s, ok := a.keys["state"]; ok {
		req.StateFilters = strings.Split(s, ",")
	}
	if _, ok := a.keys["pid"]; ok {
		req.ProducerIDFilters = []int64{int64(a.num("pid", 0))}
	}
	if _, ok := a.keys["longer"]; ok {
		req.DurationFilterMillis = int64(a.ms("longer", ""))
	}
	r := w.do(2, func(int64) kmsg.Request { return l }).(*kmsg.ListTransactionsResponse)
	w.out.WriteString("listed:")
	for _, t := range r.TransactionStates {
		fmt.Fprintf(&w.out, " %s=%s,%d", t.TransactionalID, t.TransactionState, t.ProducerID)
	}
	w.out.WriteString("\n")
}
