// Package node assembles a node: it builds the components from a configuration, starts them in
// order, and stops them in reverse order. It contains only wiring; read Open to see what a node
// consists of.
//
// All dependencies are injected from here: the file system, the network, the source of randomness,
// the logger and the metrics. No component has global state, so many nodes can run in one process.
package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	mathrand "math/rand/v2"
	"net"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/broker/audit"
	"ottla.dev/ottla/internal/broker/queue"
	"ottla.dev/ottla/internal/broker/schemacheck"
	"ottla.dev/ottla/internal/kafka/activity"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/quota"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/node/forming"
	"ottla.dev/ottla/internal/node/kafkanames"
	"ottla.dev/ottla/internal/security/token"
	"ottla.dev/ottla/internal/storage"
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
	Memory   config.Memory // 0 means Go's memory limit at startup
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
	// WallClock returns the time of day, which may jump; nil means time.Now. Tests set it to give a node
	// a wrong clock. Durations are always measured with package time.
	WallClock func() time.Time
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

	clock        *clock.Clock // the time of day, guarded against jumps of cfg.WallClock
	clockResumed bool         // the time of the last run is known

	clusterID   model.ClusterID
	incarnation model.UUID     // incarnation ID of this process as a controller
	voters      []quorum.Voter // initial voters of a new quorum, or the configured voters
	joins       bool           // this controller joins an existing quorum
	guard       *forming.Guard // decides whether a new cluster may form

	// A controller that is being migrated from Apache Kafka consists of two Nodes; see migrator.
	migration *migrator       // set in the host
	host      *Node           // set in the guest
	witness   *quorum.Witness // set in a guest that follows Kafka's quorum
	migrated  bool            // an ordinary controller, whose migration was finished before it started

	metaDir   string      // the directory of the metadata log
	history   history     // earlier runs, as recorded in a controller's directories
	shares    descriptors // how the open file limit is divided among the components
	shortages shortages
	ballast   *ballast
	started   atomic.Bool // Open has succeeded

	partSources partSources
	logins      loginMonitor
	last        lastBroker
	watchers    metadataWatchers
	sampler     sampler
	events      *destructive.Recorder

	logDirs        []*storage.LogDir // entries of log.dirs that could be opened, in order
	meta           *storage.LogDir   // metadata.log.dir; may be one of logDirs
	offline        []broker.OfflineLogDir
	failedDirs     chan *storage.LogDir // directories that fail at run time; has capacity for all
	ports          []*port
	http           *httpServer
	metricsLogins  *httpLogins         // nil if the metrics are open
	budget         *wire.Budget        // request memory, shared by all listeners
	quotas         *quota.Meters       // client quotas of the broker
	limits         [2]*wire.Limits     // connection limits of all broker listeners, and of all controller listeners
	raftHandler    *quorum.PeerHandler // receives Raft messages from other controllers
	peers          *quorum.Peers       // sends Raft messages to them
	active         *link.Active        // routes requests to the active controller; nil without the controller role
	quorum         *quorum.Quorum      // nil without the controller role
	replica        *quorum.Replica     // copy of the metadata log; nil with the controller role
	remote         *link.Remote        // client of the remote controllers; nil with the controller role
	route          *link.Switch        // the controller client and metadata log in use; see standIn
	link           *link.Link
	security       *securitySet
	background     context.Context // context of background tasks, such as certificate reloads
	stopBackground context.CancelFunc
	known          atomic.Pointer[quorum.MetadataLog] // the committed metadata log, once it is open
	dynamic        dynamicConfig                      // effective configuration for the controller
	files          int                                // limit of open files and connections; 0 if unknown
	loggers        *loggers
	auditWriter    *audit.Writer   // writes the audit log to its topic; nil if there is none
	authority      *api.Authorizer // authorizer of the broker listeners; nil if none is configured
	broker         *broker.Broker
	queue          *queue.Service  // runs share groups; set together with broker
	operations     operation.Table // the broker's handlers
	store          storeSwitch     // backups and tiered storage of a broker

	schemas *schemacheck.Checker // set together with broker

	resolved     sync.Once // sets canonical
	canonical    string    // the machine's canonical host name
	smallBuffers sync.Map  // socket buffer properties that have caused a warning

	stop   context.CancelFunc // cancels the components started with run
	runs   sync.WaitGroup
	failed chan error // errors of components that failed
	once   sync.Once  // makes Close idempotent
	closed error
}

// Open starts a node and returns when it serves clients. ctx applies only to the startup. After an
// error, nothing is left running, listening or locked.
func Open(ctx context.Context, cfg Config) (*Node, error) {
	for {
		n, err := open(ctx, cfg)
		switch {
		case errors.Is(err, quorum.ErrLossAccepted): // Rejoin needs the log directories closed
			if _, err := quorum.Rejoin(cmp.Or(cfg.FS, vfs.OS()), cfg.Settings, time.Now(), true); err != nil {
				return nil, fmt.Errorf("setting aside the metadata whose loss was accepted: %w", err)
			}
		case !errors.Is(err, forming.ErrDirChanged):
			return n, err
		}
	}
}

func open(ctx context.Context, cfg Config) (*Node, error) {
	n := newNode(cfg)
	defer context.AfterFunc(ctx, n.shortages.end)()
	for _, step := range n.steps() {
		if err := step(ctx); err != nil {
			if login := n.logins.failure(); login != nil { // the step has only seen a timeout
				err = fmt.Errorf("%w; %w", err, login)
			}
			n.Close(context.WithoutCancel(ctx))
			return nil, err
		}
	}
	n.started.Store(true)
	n.logins.wake <- struct{}{}
	run, cancel := context.WithCancel(context.Background())
	stop := n.stop
	n.stop = func() {
		cancel()
		stop()
	}
	n.run(run, "log directory maintenance", n.upkeep)
	n.run(run, "disk monitor", n.watchDisks)
	n.run(run, "clock monitor", n.watchClock)
	if n.broker == nil && n.quorum != nil {
		n.run(run, "dynamic configs", n.followControllerConfigs)
		n.run(run, "revocation", func(ctx context.Context) error {
			return n.security.revoker.follow(ctx, n.metadata())
		})
	}
	return n, nil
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
	n.security = newSecuritySet(n.log(nodeLogger))
	s := cfg.Settings
	n.metrics.SetBound(int(s.Int(config.OttlaMetricsSeries)))
	n.logins = n.newLoginMonitor()
	n.registerKafkaNames()
	n.registerConditionMetrics()
	n.registerPartMetrics()
	n.AddParts(n.ignoredACLParts)
	n.budget = wire.NewBudget(n.cfg.Memory.Requests(s))
	n.quotas = quota.NewMeters(clientRates(s))
	for i := range n.limits {
		n.limits[i] = wire.NewLimits(n.connectionLimits(s, i == 1))
	}
	return n
}

// steps returns the startup steps for the node's process.roles.
func (n *Node) steps() []func(context.Context) error {
	s := n.cfg.Settings
	steps := []func(context.Context) error{
		n.checkOpenings,   // fails early on a file that looks secure, and is not
		n.checkRestore,    // an incomplete restore must not start
		n.findMetadata,    // locates the metadata log
		n.newGuard,        // notes the identity of its directory
		n.findMigration,   // fails early on the directory of an Apache Kafka voter
		n.loadSecurity,    // fails early on a wrong password or certificate
		n.checkOwnStore,   // fails early on a malformed URL
		n.openAuditTopic,  // before any request can be audited
		n.bind,            // fails early on a port in use, the most common error
		n.monitorLogins,   // before the first connection to another node
		n.findCluster,     // determines the cluster ID
		n.findControllers, // forms or finds the quorum
		n.checkMetadata,   // fails if the metadata log is missing or outdated
		n.checkOnlyVoter,  // the last step that leaves the directories unchanged
		n.openLogDirs,     // locks the directories and checks their identities
		n.openEvents,      // before recovery, which may crash
		n.resumeClock,     // before anything can expire
	}
	if s.IsController() {
		steps = append(steps,
			n.dropBrokerMetadata, // if the node was only a broker
			n.startController,    // opens the metadata log
			n.recordMembership,   // outside the log directories
			n.checkStoredACLs)    // in that log
	} else {
		steps = append(steps, n.startReplica) // opens a copy of the metadata log
	}
	if s.IsBroker() {
		steps = append(steps,
			n.checkFirstBroker, // a new cluster must not take the place of a lost one
			n.startBroker,      // registers, replays the metadata and opens the partitions
			n.checkStoredACLs,  // in the cluster's current metadata
			n.unfence)          // waits until the controller has unfenced the broker, also in combined mode
	}
	return append(steps, n.serve) // serves clients
}

func (n *Node) startController(ctx context.Context) error {
	if n.migration != nil {
		return n.startMigration(ctx)
	}
	return n.startQuorum(ctx)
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
	if n.cfg.Memory == 0 {
		n.cfg.Memory = config.Memory(debug.SetMemoryLimit(-1)) // a negative value only reads the limit
	}
	n.loggers = newLoggers(n.cfg.Log.Handler())
	s := n.cfg.Settings
	n.files = vfs.Descriptors(n.cfg.FS)
	n.shares = divideDescriptors(n.files, s.IsBroker(), s.IsController())
	n.shortages.n = n
	n.shortages.ended = make(chan struct{})
	n.shortages.retries = n.metrics.Counter(
		"ottla_resource_shortage_retries_total",
		"File operations that were retried because the process was out of file descriptors or memory.",
	).WithLabelValues()
	n.ballast = &ballast{fs: vfs.Retry(n.cfg.FS, n.shortages.retry), dirs: append(s.LogDirs(), s.MetadataLogDir())}
	n.cfg.FS = vfs.Retry(n.cfg.FS, func(path string, err error, failures int) bool {
		return n.shortages.retry(path, err, failures) || !n.started.Load() && n.ballast.release(path, err, failures)
	})
	seed := n.cfg.Seed
	if seed == 0 {
		var b [8]byte
		_, _ = rand.Read(b[:]) // never fails
		seed = binary.LittleEndian.Uint64(b[:])
	}
	n.rand = mathrand.New(mathrand.NewPCG(seed, uint64(n.cfg.Settings.NodeID())))
}

// log returns the logger of one component.
func (n *Node) log(part string) *slog.Logger { return n.loggers.part(part) }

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

func (n *Node) serve(context.Context) error {
	// All broker listeners share one receiver: it registers metrics, and its limits are the node's.
	receiver := sync.OnceValue(n.newTelemetry)
	clients := activity.NewTracker(n.log(apiLogger))
	for _, p := range n.ports {
		if p.controller {
			continue
		}
		p.start(n, n.server(api.Config{
			Authorizer:         n.authority,
			Broker:             n.broker,
			Schemas:            n.schemas,
			Queue:              n.queue,
			Operations:         &n.operations,
			Telemetry:          receiver(),
			Activity:           clients,
			Controller:         n.link,
			ControllerVersions: n.controllerVersions,
			Image:              n.Image,
			Current:            n.settings,
			CheckKeys:          n.security.checkKeys,
			CheckStore:         n.checkNewStore,
			Quotas:             n.quotas,
		}))
	}
	n.http.setReady(true)
	return nil
}

// serveControllerAPI enables Kafka requests on the controller listeners. Other brokers and
// controllers need them before this node serves clients.
func (n *Node) serveControllerAPI() error {
	if err := n.serveControllers(); err != nil {
		return err
	}
	img := n.quorum.Metadata().Image
	for _, p := range n.ports {
		if p.controller {
			g := p.handler.(*controllerHandler)
			g.api.Store(n.server(api.Config{
				Authorizer:   g.authority,
				Quorum:       n.quorum,
				Controller:   localQuorum{n.quorum},
				Image:        img,
				OnController: true,
				Operations:   n.controllerOperations(),
				Current:      func() *config.Config { return n.dynamic.settings(n.cfg.Settings, img()) },
			}))
		}
	}
	return nil
}

// server returns an api.Server for cfg, after filling in the fields that all listeners share.
func (n *Node) server(cfg api.Config) *api.Server {
	cfg.NodeID = n.cfg.Settings.NodeID()
	cfg.ClusterID = n.clusterID
	cfg.Settings = n.cfg.Settings
	cfg.Memory = n.cfg.Memory
	cfg.MetadataQuarantine = func() string { return quorum.Quarantined(n.cfg.FS, n.metaDir) }
	cfg.Tokens = token.Secret(n.cfg.Settings.String(config.DelegationTokenSecretKey))
	cfg.Conditions = reporter{cmp.Or(n.host, n)}
	cfg.KRaft = n.kraft
	cfg.Configs = n.configs()
	cfg.Loggers = n.loggers
	cfg.Rand = n.source()
	cfg.Metrics = n.metrics
	cfg.Log = n.log(apiLogger)
	return api.NewServer(cfg)
}

// await waits for a startup step. Every few seconds it logs what it is waiting for and, on a
// controller, whether there is an active controller.
func (n *Node) await(ctx context.Context, done <-chan struct{}, what string) error {
	tick := time.NewTicker(waitLogInterval)
	defer tick.Stop()
	for {
		select {
		case <-done:
			return nil
		case err := <-n.failed:
			return err
		case <-ctx.Done():
			return fmt.Errorf("waiting for %s: %w", what, ctx.Err())
		case <-tick.C:
			log := n.log(nodeLogger)
			if err := n.logins.failure(); err != nil {
				log.Warn("waiting for "+what, "error", err)
			} else if n.quorum == nil {
				log.Info("waiting for " + what)
			} else if s := n.quorum.Status(); s.Leader != model.NoNode {
				log.Info("waiting for "+what, "active_controller", s.Leader)
			} else {
				log.Warn("waiting for "+what+": no active controller; a majority of the controllers must be running, "+
					"and must accept each other's connections", "controllers", members(s.Voters))
			}
		}
	}
}

// waitLogInterval is the time between two log lines of await.
const waitLogInterval = 5 * time.Second

// members formats a list of controllers for a log line.
func members(voters []quorum.Voter) string {
	var out []string
	for _, v := range voters {
		out = append(out, fmt.Sprintf("%d at %s", v.ID, v.Address()))
	}
	return strings.Join(out, ", ")
}

// Do sends a request to the active controller, which may be in this process. It implements
// link.Controller.
func (n *Node) Do(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return n.route.Do(ctx, req)
}

// Forward sends a request to the active controller on behalf of a client of this node.
func (n *Node) Forward(ctx context.Context, req kmsg.Request, who controller.Requester) (kmsg.Response, error) {
	return n.route.Forward(ctx, req, who)
}

// controllerVersions returns the API versions of the active controller, if it is another node.
func (n *Node) controllerVersions() wire.Versions {
	if n.quorum == nil {
		return n.remote.Versions()
	}
	return n.active.Versions()
}

// Committed requests the committed metadata offset from the active controller.
func (n *Node) Committed(ctx context.Context) (model.Offset, error) {
	return n.route.Committed(ctx)
}

// Image returns the current metadata image.
func (n *Node) Image() *image.Image {
	if n.broker == nil {
		return n.metadata().Image()
	}
	return n.broker.Image()
}

// settings returns the effective configuration, including a broker's dynamic configs.
func (n *Node) settings() *config.Config {
	if n.broker == nil {
		return n.cfg.Settings
	}
	return n.broker.Settings()
}

// shutdownGrace is how long a shutdown waits for controlled shutdown and requests in flight.
const shutdownGrace = 5 * time.Second

// resignGrace is how long the active controller waits at shutdown for its last changes to commit, and
// then again for another controller to take over.
const resignGrace = time.Second

// Close stops the node: it performs a controlled shutdown, lets requests in flight finish, and
// flushes and closes the logs. After a clean shutdown the next start needs no recovery. ctx limits
// the waiting, but not the closing of files.
func (n *Node) Close(ctx context.Context) error {
	n.once.Do(func() { n.closed = n.close(ctx) })
	return n.closed
}

func (n *Node) close(ctx context.Context) error {
	var errs []error
	n.http.setReady(false)
	grace, cancel := context.WithTimeout(ctx, shutdownGrace)
	defer cancel()
	giveUp := time.AfterFunc(shutdownGrace, n.shortages.end) // a lasting shortage of descriptors or memory must not block the shutdown
	defer giveUp.Stop()
	if n.auditWriter != nil && n.host == nil { // flush the audit log while its topic still has leaders
		last, done := context.WithTimeout(grace, auditGrace)
		n.auditWriter.Close(last)
		done()
	}
	if n.link != nil && isClosed(n.link.Running()) && n.cfg.Settings.Bool(config.ControlledShutdownEnable) {
		if err := n.link.Leave(grace); err != nil {
			n.log(nodeLogger).Warn("controlled shutdown failed; stopping anyway", "error", err)
		}
	}
	if n.quorum != nil {
		n.resign(grace)
	}
	n.closePorts(grace)
	if n.stop != nil {
		n.stop()
	}
	if n.stopBackground != nil {
		n.stopBackground()
	}
	n.runs.Wait()
	if n.started.Load() {
		n.saveForNextRun()
	}
	if n.host == nil {
		n.events.Close()
	}
	if n.active != nil {
		n.active.Close()
	}
	if n.peers != nil {
		n.peers.Close()
	}
	if n.broker != nil {
		n.queue.Close()
		errs = append(errs, n.broker.Close())
	} else {
		for _, f := range n.logDirs {
			errs = append(errs, f.CloseUnused())
		}
	}
	if n.quorum != nil {
		errs = append(errs, n.quorum.Close())
	}
	if n.replica != nil {
		errs = append(errs, n.replica.Close())
	}
	if n.witness != nil {
		errs = append(errs, n.witness.Close())
	}
	if n.remote != nil {
		n.remote.Close()
	}
	if n.meta != nil && n.host == nil && !n.metadataInLogDirs() {
		errs = append(errs, n.meta.Close(0))
	}
	n.http.close()
	return errors.Join(errs...)
}

// resign lets the controller commit its pending changes, and hands the quorum's leadership to another voter.
func (n *Node) resign(ctx context.Context) {
	commit, committed := context.WithTimeout(ctx, resignGrace)
	defer committed()
	n.quorum.Drain(commit)
	resign, done := context.WithTimeout(ctx, resignGrace)
	defer done()
	n.quorum.Resign(resign)
}

// saveForNextRun writes the files that a running node updates only now and then.
func (n *Node) saveForNextRun() {
	n.markMetadata()
	n.saveClock(n.clock.Check(n.maxClockWait()))
	n.saveSamples()
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func millis(n int32) time.Duration { return time.Duration(n) * time.Millisecond }

func seconds(n int32) time.Duration { return time.Duration(n) * time.Second }
