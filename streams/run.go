package streams

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/runtime"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/streams/internal/graph"
)

// Config configures one instance of an application. Only ID and Client are required.
type Config struct {
	// ID names the application. It is the ID of its consumer group, and the prefix of its internal topics
	// and transactional IDs. Instances with the same ID must run the same program.
	ID string
	// Client has the options to connect: seed brokers, TLS and SASL.
	Client []kgo.Opt
	// StateDir is the directory of the local state, which only one instance can use. The default is
	// ottla/streams/<ID> in the user's cache directory. If it is lost, the changelogs restore it.
	StateDir string
	// Memory is the budget in bytes for caches, uncommitted writes and fetched records. The default is
	// 64 MiB.
	Memory int64
	// Workers is the number of goroutines that process partitions. The default is 1.
	Workers int
	// Standbys is the number of other instances that keep a copy of each partition's state, so that they
	// can take over without a restore.
	Standbys int
	// ReplicationFactor is that of the internal topics. 0 means the broker's default.
	ReplicationFactor int16
	// Address is reported to other instances in a [NotLocalError]. The application does not listen on it.
	Address string

	// AtLeastOnce turns transactions off. After a failure, records can then have an effect twice.
	AtLeastOnce bool
	// CommitInterval is 100 ms by default, and 1 s with AtLeastOnce.
	CommitInterval time.Duration
	// SessionTimeout is how long the partitions of a crashed instance stay unassigned. The default is 10 s.
	SessionTimeout time.Duration
	// TransactionTimeout is 30 s by default.
	TransactionTimeout time.Duration
	// AcceptChanges lets the application start after changes that Run would reject, such as another type
	// of a step's state. It converts nothing, so the program must read the old data as it is, for example
	// with a serde that decodes both formats. It also lets a new step start with empty state, and declares
	// that a topic has its own partitioner. Run's error names the entry, which covers only that case.
	AcceptChanges []string

	// FromEnd makes a new or reset application skip the records that its inputs already have. It commits
	// that start at once, and has no effect once there are committed offsets. So a restart skips nothing,
	// and a partition or an input that is added later is read from its beginning. The topics of [TableOf],
	// [VersionedTableOf] and [GlobalTableOf] are always read from their beginning, even by a stream.
	FromEnd bool
	// From skips the records with an earlier time, except in the topics of tables.
	From time.Time
	// Until makes the run bounded: it skips the records from this time on, and ends when the wall clock
	// has passed it and the inputs have been read. All windows then close, and Run returns nil. The
	// application stays ended until it is reset.
	Until time.Time
	// ToEnd makes the run bounded like Until, but ends at the current end of the inputs and skips nothing.
	// A second run processes no new records unless the application has been reset.
	ToEnd bool
	// Watermarks makes the stream time that of the slowest input partition, across repartition topics too, and lets
	// no window close before the records that exist at the first start have been read. Set it if these records are not
	// in the order of their times, as after an import. A partition without new records then keeps windows open; see Idle.
	// The timers and periodic calls of [Process] wait in the same way.
	Watermarks bool
	// Idle is how long a partition that has been read to its end must be silent until it no longer holds
	// the stream time back. If all are silent, the stream time follows the wall clock, so the last windows
	// close. Silence counts only while the partition is reachable. A positive Idle implies Watermarks,
	// except that the timers and periodic calls of [Process] wait only if Watermarks is set too.
	Idle time.Duration
	// MaxTaskIdle is how long a join or a merge waits for an input that has no records on the broker,
	// before it goes on with its other inputs. If it is negative, it does not even wait for the records
	// that the broker has, and repartition topics are not merged by time.
	MaxTaskIdle time.Duration

	// Logger gets assignments, the progress of restores, and the errors that are retried. The default is
	// [slog.Default].
	Logger *slog.Logger
}

// Run runs one instance of a program. It is short for [New] and [App.Run].
func Run(ctx context.Context, b *Builder, cfg Config) error {
	app, err := New(b, cfg)
	if err != nil {
		return err
	}
	return app.Run(ctx)
}

// An App is one instance of a program. Its methods are safe for concurrent use.
type App struct {
	app   *runtime.App
	id    string
	calls *sync.WaitGroup // the goroutines of Call steps
}

// New checks a program and a configuration, and starts nothing. Its error lists the mistakes in the
// program, each with its file and line. It logs a warning for each likely mistake.
func New(b *Builder, cfg Config) (*App, error) {
	calls := new(sync.WaitGroup)
	t, err := b.graph().Topology(graph.Options{
		Watermarks: cfg.Watermarks || cfg.Idle > 0, Bounded: cfg.ToEnd || !cfg.From.IsZero() || !cfg.Until.IsZero(),
		From: max(cfg.From.UnixMilli(), 0), Calls: calls, IdleOnly: cfg.Idle > 0 && !cfg.Watermarks,
		AcceptChanges: cfg.AcceptChanges,
	})
	if err != nil {
		return nil, err
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	b.graph().AddAssumptions(t)
	for _, w := range b.graph().Warnings() {
		cfg.Logger.Warn(w.Text, "application", cfg.ID, "at", w.At)
	}
	app, err := runtime.New(t, runtime.Config{
		ID:                 cfg.ID,
		Client:             cfg.Client,
		StateDir:           cfg.StateDir,
		Memory:             cfg.Memory,
		Workers:            cfg.Workers,
		Standbys:           cfg.Standbys,
		ReplicationFactor:  cfg.ReplicationFactor,
		Address:            cfg.Address,
		AtLeastOnce:        cfg.AtLeastOnce,
		CommitInterval:     cfg.CommitInterval,
		SessionTimeout:     cfg.SessionTimeout,
		TransactionTimeout: cfg.TransactionTimeout,
		AcceptChanges:      cfg.AcceptChanges,
		Checks:             b.graph().Checks(cfg.AcceptChanges),
		Watches:            b.graph().Watches(),
		StopAtLoss:         true,
		FromEnd:            cfg.FromEnd,
		From:               cfg.From,
		Until:              cfg.Until,
		ToEnd:              cfg.ToEnd,
		Idle:               cfg.Idle,
		MaxTaskIdle:        cfg.MaxTaskIdle,
		Logger:             cfg.Logger,
	})
	if err != nil {
		return nil, err
	}
	return &App{app: app, id: cfg.ID, calls: calls}, nil
}

// ID returns the [Config.ID] of the application.
func (a *App) ID() string { return a.id }

// Run creates the internal topics, restores state, and processes records. It can be called once. When ctx
// is canceled or a bounded run has ended, it commits and returns nil. It retries the failures of brokers,
// and returns those of the setup and of records (see [ErrorPolicy]).
func (a *App) Run(ctx context.Context) error {
	err := a.app.Run(ctx)
	// The caller may now close what the functions of Call steps use. Their contexts have ended, so give them a moment.
	const maxWait = 5 * time.Second
	ended := make(chan struct{})
	go func() {
		a.calls.Wait()
		close(ended)
	}()
	retry.SleepUnless(ended, maxWait)
	return err
}

// A Phase is what an instance or a task is doing.
type Phase string

// The phases.
const (
	Starting    Phase = "starting"
	Rebalancing Phase = "rebalancing"
	Restoring   Phase = "restoring"
	Running     Phase = "running"
	Standby     Phase = "standby"  // only for tasks
	Finished    Phase = "finished" // a bounded run has ended
	Stopped     Phase = "stopped"
	Failed      Phase = "failed"
)

// Status is a snapshot of an instance.
type Status struct {
	Phase Phase
	Tasks []TaskStatus
	// Lag is the number of input offsets that the instance has yet to process.
	Lag int64
	// Processed counts the committed records since Run began, including those of repartition topics.
	Processed int64
	// Late counts the records that came after a window had closed or a grace period had passed.
	Late int64
	// Bad counts the records that were skipped for an error or a null key. LastBad is the last cause.
	Bad     int64
	LastBad string
	// Ignored counts the tombstones that were dropped by steps that compute keys, aggregate or join.
	Ignored int64
	// Commits and Aborts count transactions.
	Commits, Aborts int64
	// StateBytes estimates the size of the state on the local disk.
	StateBytes int64
	// LastError is the last error, even if it was retried.
	LastError string
	// Truncations counts the times since Run began that a topic had lost records that the instance had read,
	// as after an unclean leader election. An application without state continues where the logs diverge, and
	// one with state only with an entry in [Config.AcceptChanges]. LastTruncation names the partition
	// and the offsets of the last one.
	Truncations    int64
	LastTruncation string
}

// TaskStatus is a snapshot of one partition of a sub-topology (see [Builder.Describe]).
type TaskStatus struct {
	Subtopology int
	Partition   int32
	Phase       Phase
	Lag         int64
	// Restored and ToRestore are the numbers of changelog offsets that have been read and that remain.
	Restored, ToRestore int64
	// StreamTime is the highest time of the task's records, and Watermark that of its slowest input. They
	// are zero while there is none.
	StreamTime, Watermark time.Time
	// HeldByTopic and HeldByPartition are the input that holds the watermark back, if any.
	HeldByTopic     string
	HeldByPartition int32
}

// Status returns a snapshot of the instance.
func (a *App) Status() Status {
	s := a.app.Status()
	status := Status{
		Phase: Phase(s.State), Lag: s.Lag, Processed: s.Processed, Late: s.Late, Bad: s.Bad, LastBad: s.LastBad,
		Commits: s.Commits, Aborts: s.Aborts, StateBytes: s.StateBytes,
		Truncations: s.Truncations, LastTruncation: s.LastTruncation, Ignored: s.Ignored,
	}
	if s.LastError != nil {
		status.LastError = s.LastError.Error()
	}
	for _, t := range s.Tasks {
		status.Tasks = append(status.Tasks, TaskStatus{
			Subtopology:     t.Subtopology,
			Partition:       t.Partition,
			Phase:           Phase(t.State),
			Lag:             t.Lag,
			Restored:        t.Restored,
			ToRestore:       t.ToRestore,
			StreamTime:      timeOrZero(t.StreamTime),
			Watermark:       timeOrZero(t.Watermark),
			HeldByTopic:     t.Holder.Topic,
			HeldByPartition: t.Holder.Partition,
		})
	}
	return status
}

// State returns the state of the partitions that this instance is processing. It can be read while Run
// is running. Before the first assignment, reads return an error.
func (a *App) State() *State { return (*State)(graph.NewState(appStores{a.app, false})) }

// StateWithStandbys is like State, but includes this instance's standby copies, which may be behind.
func (a *App) StateWithStandbys() *State { return (*State)(graph.NewState(appStores{a.app, true})) }

type appStores struct {
	app   *runtime.App
	stale bool
}

func (s appStores) Partitions(store string) (all, keyed int32, err error) {
	all, keyed, err = s.app.Partitions(store)
	if err == nil && all == 0 {
		err = fmt.Errorf("store %q has not been assigned yet", store)
	}
	return all, keyed, err
}

func (s appStores) Read(store string, partition int32, f func(topology.Reader) error) error {
	err := s.app.Read(store, partition, s.stale, f)
	if !errors.Is(err, runtime.ErrNotLocal) || partition < 0 {
		return err
	}
	elsewhere := &NotLocalError{Store: store, Partition: partition}
	if owners, _ := s.app.Owners(store); int(partition) < len(owners) {
		if owners[partition].Local { // a scan must not leave it out
			return fmt.Errorf("partition %d of store %q is being restored; retry later", partition, store)
		}
		elsewhere.Address = owners[partition].Address
	}
	return elsewhere
}

// Reset deletes the consumer group and the internal topics of an application, so that it starts again from
// the beginning of its inputs. It returns the names of those topics. It fails if an instance is running.
// Output topics are not changed, and instances discard their local state when they next start. Only ID,
// Client and Logger of cfg are used.
func Reset(ctx context.Context, cfg Config) (deleted []string, err error) {
	if cfg.ID == "" {
		return nil, errors.New("cannot reset an application without its Config.ID")
	}
	client, err := kgo.NewClient(cfg.Client...)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	plan, err := runtime.PlanReset(ctx, client, cfg.ID)
	if err == nil {
		err = runtime.Reset(ctx, client, plan)
	}
	if err != nil {
		return nil, err
	}
	for _, topic := range slices.Sorted(maps.Keys(plan.Kept)) {
		cmp.Or(cfg.Logger, slog.Default()).Warn("topic not deleted: it may belong to another application",
			"topic", topic, "application", plan.Kept[topic])
	}
	for _, topic := range plan.Grown {
		cmp.Or(cfg.Logger, slog.Default()).Warn(runtime.GrownWarning, "topic", topic)
	}
	return plan.Topics, nil
}
