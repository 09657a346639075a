package migrator

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/migrate"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/security/acl"
)

// While a migration hands the metadata quorum over between Apache Kafka and Ottla, there is no active controller
// through which the voters could agree. So they query each other directly: for a report of the stage that each is in,
// and for the snapshot from which all continue. This file has both ends of these calls. `ottla migrate` uses them too,
// to read the stages and to finish the migration.

// The operations of a migration. They are served on the controller listeners, to other nodes.
const (
	reportOperation   = "migration.report"
	snapshotOperation = "migration.snapshot"
	finishOperation   = "migration.finish"
)

const (
	// migrationCallTimeout limits a connection to another voter, and each call on it.
	migrationCallTimeout = 5 * time.Second
	snapshotChunk        = 1 << 20
)

// reportRequest asks for a migrate.Report.
type reportRequest struct {
	Stage migrate.Stage `json:"stage,omitempty"` // of the caller, if it is a voter
}

// snapshotRequest asks for a chunk of a hand-over's snapshot. An empty response marks the end of the snapshot.
type snapshotRequest struct {
	ID       quorum.SnapshotID `json:"id"`
	Position int64             `json:"position"`
}

// ServeStage adds the report of a controller that is in no migration. Without one, its callers would take it for Apache
// Kafka. finished is as Find has returned it.
func ServeStage(table *operation.Table, self Identity, q *quorum.Quorum, finished bool) {
	record := migrate.Record{Stage: migrate.Unmanaged}
	if finished {
		record.Stage = migrate.Finished
	}
	operation.Handle(table, reportOperation, acl.ClusterAction,
		func(context.Context, operation.Caller, reportRequest) (migrate.Report, error) {
			report := self.report(record)
			describeQuorum(q, &report)
			return report, nil
		})
}

// Operations returns the operations of a guest's controller listeners.
func (m *Migrator) Operations() *operation.Table { return &m.operations }

func (m *Migrator) registerOperations() {
	operation.Handle(&m.operations, reportOperation, acl.ClusterAction, m.serveReport)
	operation.Handle(&m.operations, snapshotOperation, acl.ClusterAction, m.serveSnapshot)
	operation.Handle(&m.operations, finishOperation, acl.ClusterAction, m.serveFinish)
}

func (m *Migrator) serveReport(_ context.Context, _ operation.Caller, req reportRequest) (migrate.Report, error) {
	// The caller has begun the way back to Kafka. A voter in Ottla's quorum does not poll, and learns of that only
	// here.
	if req.Stage == migrate.SealedForKafka {
		select {
		case m.wake <- struct{}{}:
		default:
		}
	}
	return m.report(), nil
}

func (m *Migrator) serveSnapshot(_ context.Context, _ operation.Caller, req snapshotRequest) ([]byte, error) {
	f, err := quorum.OpenHandoverSnapshot(m.files.FS, m.files.Dir, req.ID)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	chunk := make([]byte, snapshotChunk)
	size, err := f.ReadAt(chunk, max(0, req.Position))
	if err != nil && err != io.EOF {
		return nil, err
	}
	return chunk[:size], nil
}

// serveFinish ends the migration on this controller, after which the cluster cannot return to Kafka. It may be
// repeated.
func (m *Migrator) serveFinish(context.Context, operation.Caller, struct{}) (struct{}, error) {
	return struct{}{}, m.update(func(r *migrate.Record) error {
		if r.Stage != migrate.OttlaQuorum && r.Stage != migrate.Finished {
			return operation.Errorf(kerr.InvalidRequest, "the controller is in the stage %s", r.Stage)
		}
		r.Stage = migrate.Finished
		return nil
	})
}

// controllerConn is a connection to a controller listener. It implements kmsg.Requestor.
type controllerConn struct{ *wire.Client }

func (c controllerConn) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, migrationCallTimeout)
	defer cancel()
	return c.Do(ctx, req)
}

// Client calls the operations of a migration on other controllers.
type Client struct {
	Dial      link.Dial
	ClusterID model.ClusterID
}

func (c Client) connect(ctx context.Context, addr string) (controllerConn, error) {
	ctx, cancel := context.WithTimeout(ctx, migrationCallTimeout)
	defer cancel()
	client, err := wire.Dial(ctx, c.Dial, addr, wire.ClientConfig{ClientID: "ottla-controller"})
	return controllerConn{client}, err
}

// ErrKafka means that a controller that was asked about a migration runs Apache Kafka.
var ErrKafka = errors.New("the controller runs Apache Kafka")

// Report requests the report of the controller at an address.
func (c Client) Report(ctx context.Context, addr string, own migrate.Stage) (report migrate.Report, err error) {
	conn, err := c.connect(ctx, addr)
	if err != nil {
		return report, err
	}
	defer conn.Close()
	report, err = operation.Call[migrate.Report](ctx, conn, reportOperation, reportRequest{Stage: own})
	if errors.Is(err, operation.ErrUnsupported) {
		return report, ErrKafka
	}
	if err == nil && report.Cluster != c.ClusterID.String() {
		err = fmt.Errorf("%s belongs to cluster %s, not to %s", addr, report.Cluster, c.ClusterID)
	}
	return report, err
}

// Finish ends the migration on the controller at an address.
func (c Client) Finish(ctx context.Context, addr string) error {
	conn, err := c.connect(ctx, addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = operation.Call[struct{}](ctx, conn, finishOperation, struct{}{})
	return err
}

// voterReports holds the responses of the other voters. A voter that did not respond is in neither field.
type voterReports struct {
	reports map[int32]migrate.Report // from the voters that run Ottla, by node ID
	kafka   int                      // the number of voters that run Apache Kafka
}

// pollVoters requests the reports of all other voters in parallel.
func (c Client) pollVoters(ctx context.Context, self migrate.Report) voterReports {
	found := voterReports{reports: make(map[int32]migrate.Report)}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, v := range self.Voters {
		if v.ID == self.Node {
			continue
		}
		wg.Go(func() {
			report, err := c.Report(ctx, v.Address(), self.Stage)
			mu.Lock()
			defer mu.Unlock()
			if err == nil && report.Node == v.ID {
				found.reports[v.ID] = report
			} else if errors.Is(err, ErrKafka) {
				found.kafka++
			}
		})
	}
	wg.Wait()
	return found
}

// downloadSnapshot copies the snapshot of a hand-over from another voter.
func (m *Migrator) downloadSnapshot(ctx context.Context, from migrate.Voter, id quorum.SnapshotID) error {
	conn, err := m.cfg.Client().connect(ctx, from.Address())
	if err != nil {
		return err
	}
	defer conn.Close()
	chunks := &chunkReader{next: func(position int64) ([]byte, error) {
		return operation.Call[[]byte](ctx, conn, snapshotOperation, snapshotRequest{ID: id, Position: position})
	}}
	return quorum.ReceiveHandoverSnapshot(m.files.FS, m.files.Dir, id, chunks, m.files.Codecs)
}

// chunkReader is an io.Reader over the chunks that next returns. An empty chunk ends it.
type chunkReader struct {
	next     func(position int64) ([]byte, error)
	position int64
	unread   []byte
}

func (r *chunkReader) Read(b []byte) (size int, err error) {
	if len(r.unread) == 0 {
		if r.unread, err = r.next(r.position); err != nil {
			return 0, err
		}
	}
	if len(r.unread) == 0 {
		return 0, io.EOF
	}
	size = copy(b, r.unread)
	r.unread = r.unread[size:]
	r.position += int64(size)
	return size, nil
}
