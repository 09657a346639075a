package checkpoint

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/kafka/model"
)

const (
	transactionalID    = model.StandbyTopic
	transactionTimeout = 30 * time.Second
	closeTimeout       = 5 * time.Second
	// pollWait keeps an idle follower cheap. A new record ends the wait.
	pollWait = 5 * time.Second
)

// A view is a broker's copy in memory of the topic that stores the standbys' checkpoints. Its follower applies each
// committed record to a document (document.go), and its writer changes documents in transactions, so a crash cannot
// leave half a checkpoint.
//
// A view is valid only while the topic keeps its records. If the topic is deleted, or truncated in an unclean election,
// the view would have parts that the topic lacks, and a writer would skip them as unchanged. So the Store then replaces
// the whole view.
type view struct {
	follower *statetopic.Follower
	writer   *statetopic.Writer
	notify   func()

	mu        sync.Mutex
	documents map[documentID]*document
}

// openView creates the topic if it is missing, and returns a view that has read it to its end.
func openView(ctx context.Context, options []kgo.Opt, log *slog.Logger, notify func()) (*view, error) {
	if err := prepareTopic(ctx, options, log); err != nil {
		return nil, err
	}
	v := &view{notify: notify, documents: map[documentID]*document{}}
	var err error
	v.follower, err = statetopic.Follow(statetopic.Config{
		Topic: model.StandbyTopic, Options: options, Apply: v.apply, Writes: true, MaxWait: pollWait, Log: log,
	})
	if err != nil {
		return nil, err
	}
	v.writer = v.follower.NewWriter(
		statetopic.WriterConfig{TransactionalID: transactionalID, Timeout: transactionTimeout})
	if err := statetopic.Retry(ctx, func() error { return v.follower.Sync(ctx, fetch.ReadCommitted) }); err != nil {
		v.close(ctx)
		return nil, err
	}
	return v, nil
}

func prepareTopic(ctx context.Context, options []kgo.Opt, log *slog.Logger) error {
	cl, err := kgo.NewClient(options...)
	if err != nil {
		return err
	}
	defer cl.Close()
	spec := statetopic.Spec{Name: model.StandbyTopic, Ordered: true, Transactional: true, Log: log}
	return statetopic.Retry(ctx, func() error {
		_, err := statetopic.Prepare(ctx, cl, spec)
		return err
	})
}

func (v *view) close(ctx context.Context) {
	v.follower.Close()
	ctx, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()
	_ = v.writer.Close(ctx) // after a timeout, the writer closes in the background
}

func (v *view) apply(records []*kgo.Record) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, r := range records {
		id, part, valid := parseKey(r.Key)
		switch {
		case !valid: // skip unknown keys
		// A document is stored as parts, followed by a head record with their digest. Only the head makes a new value
		// visible.
		case part != noPart:
			v.document(id).applyPart(part, r.Value)
		default:
			v.document(id).applyHead(r.Value, time.Now())
			// The receiver adjusts the broker's replicas to the checkpoints, and has no use for the other kinds of
			// documents.
			if id.kind == checkpointKind {
				v.notify()
			}
		}
	}
}

// document returns a document, which it adds if necessary. The caller holds v.mu.
func (v *view) document(id documentID) *document {
	if v.documents[id] == nil {
		v.documents[id] = &document{parts: map[int][]byte{}}
	}
	return v.documents[id]
}

// load returns the current head and content of a document. The content is nil if the document does not exist.
func (v *view) load(id documentID) (head, *content, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	d := v.documents[id]
	if d == nil {
		return head{}, nil, nil
	}
	return d.head, d.content, d.unreadable
}

// encode returns the compressed body of a checkpoint.
func (v *view) encode(id documentID, c *Checkpoint) (*content, error) {
	// An idle source gives the same body every time, and comparing it costs much less than encoding it.
	if _, stored, _ := v.load(id); stored != nil {
		if last, err := stored.checkpoint(); err == nil && last.hasBodyOf(c) {
			return stored, nil
		}
	}
	data, err := encodeBody(c)
	if err != nil {
		return nil, err
	}
	return compress(data)
}

// update writes the records that decide returns, in one transaction. decide runs with v.mu held, so it may read the
// documents.
func (v *view) update(ctx context.Context, decide statetopic.Decision) error {
	return v.writer.Update(ctx, func() ([]*kgo.Record, error) {
		v.mu.Lock()
		defer v.mu.Unlock()
		return decide()
	})
}
