package session

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sys/retry"
)

// insertTimeout is the transaction timeout of an INSERT: the most that brokers allow by default.
const insertTimeout = 15 * time.Minute

// insert writes the result of a query over history in one transaction.
func (c *call) insert(ctx context.Context, s syntax.Statement, q *sql.Query) (Result, error) {
	if err := c.checkInsert(ctx, s, q); err != nil {
		return Result{}, err
	}
	schemas, err := c.targetSchemas(ctx, q)
	if err != nil {
		return Result{}, err
	}
	in := &inserter{session: c.Session}
	defer in.Close()
	if err := in.beginTransaction(ctx); err != nil {
		return Result{}, err
	}
	return in.write(ctx, q, schemas)
}

// checkInsert rejects an INSERT into a topic that belongs to a view or to the catalog.
func (c *call) checkInsert(ctx context.Context, s syntax.Statement, q *sql.Query) error {
	entries, err := c.entriesIfReadable(ctx)
	if err != nil {
		return err
	}
	return checkTarget(s, catalog.Entry{Table: q.Table()}, entries)
}

// awaitMarkers lets the next query see a committed transaction. A coordinator confirms a commit before it has told
// the partitions. The rows are inserted either way, so a failure only ends the wait.
func awaitMarkers(ctx context.Context, client *kgo.Client) {
	id, _ := client.OptValue(kgo.TransactionalID).(string)
	for range retry.Doubling(time.Millisecond, pollInterval).Loop(ctx) {
		described, err := kadm.NewClient(client).DescribeTransactions(ctx, id)
		if err != nil || described[id].State != "PrepareCommit" {
			return
		}
	}
}

func timeoutHint(err error, timeout time.Duration) string {
	if errclass.Superseded(err) {
		return fmt.Sprintf("; an INSERT must end within %v of its first row, so split it with WHERE, or use --follow",
			timeout)
	}
	return ""
}

func (c *call) entriesIfReadable(ctx context.Context) ([]catalog.Entry, error) {
	if a, err := c.access(ctx, catalog.Topic); err != nil || !a.exists || !a.read {
		return nil, err
	}
	return c.readEntries(ctx)
}

// transactionalProducer returns a producer with the longest transaction timeout that the broker accepts.
func (s *Session) transactionalProducer(ctx context.Context) (*kgo.Client, time.Duration, error) {
	const prefix = "ottla-sql-insert-"
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	for timeout := insertTimeout; ; timeout /= 2 {
		client, err := s.Connect(
			kgo.TransactionalID(prefix+randomID()),
			kgo.TransactionTimeout(timeout),
			kgo.MaxBufferedBytes(8<<20),
			kgo.MaxBufferedRecords(50_000),
		)
		if err != nil {
			return nil, 0, err
		}
		if _, _, err = client.ProducerID(ctx); err == nil {
			return client, timeout, nil
		}
		client.Close()
		if errors.Is(err, kerr.TransactionalIDAuthorizationFailed) {
			return nil, 0, sqlstate.Errorf(sqlstate.InsufficientPrivilege,
				"permission denied: INSERT needs Write on the transactional IDs that start with %s", prefix)
		} else if !errors.Is(err, kerr.InvalidTransactionTimeout) || timeout < time.Second {
			return nil, 0, fmt.Errorf("cannot begin a transaction: %w", admin.Unshard(err))
		}
	}
}

// topicWriter is the sql.Output of an INSERT. It allocates records and their bytes in chunks.
type topicWriter struct {
	*inserter
	ctx     context.Context
	topic   string
	encoder *sql.Encoder
	schemas recordSchemas
	rows    int64
}

func (w *topicWriter) Flush() error { return w.failure() }

func (w *topicWriter) copy(b []byte) []byte {
	const chunk = 64 << 10
	if b == nil {
		return nil
	}
	if len(w.chunk) <= len(b) {
		w.chunk = make([]byte, max(chunk, len(b)))
	}
	kept := w.chunk[:copy(w.chunk, b):len(b)]
	w.chunk = w.chunk[len(b):]
	return kept
}

func (w *topicWriter) Write(rows []sql.Change) error {
	records := make([]kgo.Record, len(rows))
	now := time.Now()
	for i, c := range rows {
		e, err := w.schemas.encode(*w.encoder.Encode(c.Value))
		if err != nil {
			return err
		}
		r := &records[i]
		r.Topic = w.topic
		r.Key = w.copy(e.Key)
		r.Value = w.copy(e.Value)
		r.Timestamp = now
		if e.Timestamp >= 0 {
			r.Timestamp = time.UnixMilli(e.Timestamp)
		}
		if len(e.Kinds) > 0 {
			r.Headers = []kgo.RecordHeader{{Key: sql.KindsHeader, Value: w.copy(e.Kinds)}}
		}
		if err := w.add(w.ctx, r); err != nil {
			return err
		}
	}
	w.rows += int64(len(rows))
	return w.failure()
}
