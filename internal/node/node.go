package node

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"log/slog"
	mathrand "math/rand/v2"
	"net"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/broker/audit"
	"ottla.dev/ottla/internal/broker/queue"
	"ottla.dev/ottla/internal/broker/schemacheck"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/footprint"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/quota"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/node/auth"
	"ottla.dev/ottla/internal/node/clockwatch"
	"ottla.dev/ottla/internal/node/forming"
	"ottla.dev/ottla/internal/node/health"
	"ottla.dev/ottla/internal/node/kafkanames"
	"ottla.dev/ottla/internal/node/logincheck"
	"ottla.dev/ottla/internal/node/loglevel"
	"ottla.dev/ottla/internal/node/migrator"
	"ottla.dev/ottla/internal/node/sampler"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/ballast"
	"ottla.dev/ottla/internal/storage/tail"
	"ottla.dev/ottla/internal/sys/clock"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Network creates a node's listeners. The zero Config uses the operating system's network.
type Network interface {
	Listen(addr string) (net.Listener, error)
	// Bind is like Listen, but the socket refuses connections until the function listen is called.
	Bind(addr string) (socket net.Listener, listen func() error, err error)
}

// Dial connects to another node.
type Dial func(ctx context.Context, network, addr string) (net.Conn, error)

// Config configures a node.
type Config struct {
	Settings *config.Config
	FS       vfs.FS        // nil means the operating system's
	Network  Network       // nil means the operating system's
	Dial     Dial          // nil means the operating system's
	Log      *slog.Logger  // nil discards the log
	Memory   config.Memory // 0 means Go's memory limit
	// Seed makes IDs and random choices reproducible in tests. 0 means a random seed.
	Seed uint64
	// OpenBucket opens a bucket in ottla.tier.url. It is nil in a program without the clients of the clouds.
	OpenBucket objstore.Opener
	// HTTPFallback, unless it is empty, is the address of the HTTP listener if ottla.http.listener is in use.
	HTTPFallback string
	// Progress, if not nil, is called during startup with the number of logs opened so far.
	Progress func(open, total int)
	// AwaitsJobs means that the caller will give the broker a source of sinks and views (readers.JobSource).
	// Until then, they count as unknown, and retention waits.
	AwaitsJobs bool
	// RunsStandbys means that the caller will call standby.Start. Until then, consumers cannot read mirror topics.
	RunsStandbys bool
	// WallClock returns the time of day, which may jump; nil means time.Now. Tests set it to give a node
	// a wrong clock. Durations are always measured with package time.
	WallClock func() time.Time
	// CPUTime returns the CPU time that the process has used. It is nil if the process is not the node's alone.
	CPUTime func() time.Duration
	// Membership, if not nil, is where a controller records its cluster, so that it never forms a second one.
	Membership *forming.Membership
	// IgnoreBackups lets a new cluster form beside its predecessor's backups. Tests set it to get the cluster that
	// results if the store is configured only later.
	IgnoreBackups bool
}

// Node is a running node.
type Node struct {
	cfg     Config
	rand    *mathrand.Rand // used at startup only; components get their own sources
	metrics *metric.Registry
	codecs  *batch.Codecs

	kafkaNames *kafkanames.Deriver // nil in the guest of a migration

	clock      *clock.Clock      // the time of day, guarded against jumps of cfg.WallClock
	clockWatch *clockwatch.Watch // nil until the log directories are open

	clusterID   model.ClusterID
	incarnation model.UUID     // incarnation ID of this process as a controller
	voters      []quorum.Voter // initial voters of a new quorum, or the configured voters
	joins       bool           // this controller joins an existing quorum
	guard       *forming.Guard // decides whether a new cluster may form

	// A controller that is being migrated from Apache Kafka consists of two Nodes; see package migrator.
	migration *migrator.Migrator // set in the host
	host      *Node              // set in the guest
	witness   *quorum.Witness    // set in a guest that follows Kafka's quorum
	migrated  bool               // an ordinary controller, whose migration was finished before it started

	metaDir     string             // the directory of the metadata log
	earlierRuns quorum.EarlierRuns // as recorded in a controller's directories
	shares      descriptors        // how the open file limit is divided among the components
	shortages   *vfs.Shortages     // nil in the guest of a migration
	ballast     *ballast.Files
	started     atomic.Bool // Open has succeeded

	partSources health.Sources
	logins      logincheck.Monitor
	health      *health.Monitor // nil in the guest of a migration
	watchers    metadataWatchers
	sampler     sampler.Sampler
	events      *destructive.Recorder

	logDirs        []*storage.LogDir // entries of log.dirs that could be opened, in order
	meta           *storage.LogDir   // metadata.log.dir; may be one of logDirs
	offline        []broker.OfflineLogDir
	failedDirs     chan *storage.LogDir // directories that fail at run time; has capacity for all
	ports          []*port
	http           *httpServer
	metricsLogins  *auth.MetricsLogins // nil if the metrics are open
	budget         *wire.Budget        // request memory, shared by all listeners
	tails          tail.Budget         // memory for unwritten batches, shared by all log directories
	quotas         *quota.Meters       // client quotas of the broker
	account        *footprint.Account  // of the state that clients create
	limits         [2]*wire.Limits     // connection limits of all broker listeners, and of all controller listeners
	raftHandler    *quorum.PeerHandler // receives Raft messages from other controllers
	peers          *quorum.Peers       // sends Raft messages to them
	active         *link.Active        // routes requests to the active controller; nil without the controller role
	quorum         *quorum.Quorum      // nil without the controller role
	replica        *quorum.Replica     // copy of the metadata log; nil with the controller role
	remote         *link.Remote        // client of the remote controllers; nil with the controller role
	route          *link.Switch        // the controller client and metadata log in use; see standIn
	link           *link.Link
	security       *auth.Set
	background     context.Context // context of background tasks, such as certificate reloads
	stopBackground context.CancelFunc
	known          atomic.Pointer[quorum.MetadataLog] // the committed metadata log, once it is open
	dynamic        dynamicConfig                      // effective configuration for the controller
	files          int                                // limit of open files and connections; 0 if unknown
	loggers        *loglevel.Loggers
	auditWriter    *audit.Writer   // writes the audit log to its topic; nil if there is none
	authority      *api.Authorizer // authorizer of the broker listeners; nil if none is configured
	broker         *broker.Broker
	queue          *queue.Service  // runs share groups; set together with broker
	operations     operation.Table // the broker's handlers
	store          storeSwitch     // backups and tiered storage of a broker

	schemas      *schemacheck.Checker // set together with broker
	diskReporter diskReporter

	followsMemory bool       // the account follows Go's memory limit, of which cfg.Memory is the value at startup
	limitsMu      sync.Mutex // keeps a change of the memory limit from setting limits by outdated configs

	resolved     sync.Once // sets canonical
	canonical    string    // the machine's canonical host name
	smallBuffers sync.Map  // socket buffer properties that have caused a warning

	stop   context.CancelFunc // cancels the components started with run
	runs   sync.WaitGroup
	failed chan error // errors of components that failed
	once   sync.Once  // makes Close idempotent
	closed error
}

// newNode returns a node of which nothing is started.
func newNode(cfg Config) *Node {
	n := &Node{
		cfg:     cfg,
		metrics: metric.New(),
		codecs:  batch.NewCodecsWith(decompressionLimits(cfg.Settings)),
		failed:  make(chan error, 8),
	}
	n.cfg.Settings = cfg.Settings.WithSources(providerSources())
	n.defaults()
	n.events = destructive.NewRecorder(n.log(storageLogger), n.clock.Latest)
	n.security = n.newSecurity()
	s := cfg.Settings
	n.metrics.SetBound(int(s.Int(config.OttlaMetricsSeries)))
	n.logins = n.newLoginMonitor()
	n.kafkaNames = kafkanames.New(s.String(config.OttlaMetricsKafkaNames), n.metrics.Bound())
	n.metrics.Derive(n.kafkaNames.Derive)
	n.account = footprint.NewAccount(footprint.LimitFor(int64(n.cfg.Memory)))
	n.health = n.newHealth()
	n.AddParts(n.ignoredACLParts)
	n.budget = wire.NewBudget(n.cfg.Memory.Requests(s))
	n.metrics.GaugeFunc("ottla_log_tail_bytes",
		"Memory that holds journaled batches until they are written to their segments, in bytes.",
		func() float64 { return float64(n.tails.Used()) })
	n.quotas = quota.NewMeters(clientRates(s))
	for i := range n.limits {
		n.limits[i] = wire.NewLimits(n.connectionLimits(s, i == 1))
	}
	return n
}

func (n *Node) defaults() {
	if n.cfg.FS == nil {
		n.cfg.FS = vfs.OS()
	}
	if n.cfg.Network == nil {
		n.cfg.Network = osNetwork{}
	}
	if n.cfg.Dial == nil {
		n.cfg.Dial = new(net.Dialer).DialContext
	}
	if n.cfg.Log == nil {
		n.cfg.Log = slog.New(slog.DiscardHandler)
	}
	n.clock = clock.New(n.cfg.WallClock)
	n.followsMemory = n.cfg.Memory == 0
	if n.followsMemory {
		n.cfg.Memory = config.Memory(debug.SetMemoryLimit(-1)) // a negative value only reads the limit
	}
	n.loggers = loglevel.New(n.cfg.Log.Handler(), loggerNames...)
	s := n.cfg.Settings
	n.files = vfs.Descriptors(n.cfg.FS)
	n.shares = divideDescriptors(n.files, s.IsBroker(), s.IsController())
	retries := n.metrics.Counter(
		"ottla_resource_shortage_retries_total",
		"File operations that were retried because the process was out of file descriptors or memory.",
	).WithLabelValues()
	n.shortages = vfs.NewShortages(n.log(nodeLogger), retries)
	n.ballast = ballast.New(vfs.Retry(n.cfg.FS, n.shortages.Retry), append(s.LogDirs(), s.MetadataLogDir()))
	n.cfg.FS = vfs.Retry(n.cfg.FS, func(path string, err error, failures int) bool {
		return n.shortages.Retry(path, err, failures) || !n.started.Load() && n.ballast.Release(path, err, failures)
	})
	seed := n.cfg.Seed
	if seed == 0 {
		var b [8]byte
		_, _ = rand.Read(b[:]) // never fails
		seed = binary.LittleEndian.Uint64(b[:])
	}
	n.rand = mathrand.New(mathrand.NewPCG(seed, uint64(n.cfg.Settings.NodeID())))
}

// source returns a new random generator for the exclusive use of one component.
func (n *Node) source() *mathrand.Rand { return split(n.rand) }

// split returns a new random generator that is seeded from r.
func split(r *mathrand.Rand) *mathrand.Rand {
	return mathrand.New(mathrand.NewPCG(r.Uint64(), r.Uint64()))
}

// run runs a component in the background until ctx ends. If the component fails, the node fails.
func (n *Node) run(ctx context.Context, name string, f func(context.Context) error) {
	n.runs.Go(func() {
		if err := f(ctx); err != nil && ctx.Err() == nil {
			n.log(nodeLogger).Error("node component failed; shutting down", "component", name, "error", err)
			select {
			case n.failed <- fmt.Errorf("%s: %w", name, err):
			default:
			}
		}
	})
}

// runAfter calls f after a pause, unless ctx ends first. Unlike a component of run, it needs no goroutine meanwhile.
func (n *Node) runAfter(ctx context.Context, pause time.Duration, f func()) {
	due, cancel := context.WithTimeout(ctx, pause)
	n.runs.Add(1)
	context.AfterFunc(due, func() {
		defer n.runs.Done()
		cancel()
		if ctx.Err() == nil {
			f()
		}
	})
}

// Failed returns a channel that receives the error of a component that has failed. The caller must
// then close the node.
func (n *Node) Failed() <-chan error { return n.failed }

func millis(n int32) time.Duration { return time.Duration(n) * time.Millisecond }

func seconds(n int32) time.Duration { return time.Duration(n) * time.Second }
